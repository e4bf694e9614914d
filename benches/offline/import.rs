//! `certus ca import` of a CA as `openssl ca` keeps it, with a file for each row, and every tenth row revoked.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use certus_pki::{
    AltName, AuthorityPlan, CertPlan, Issuer, KeyType, Lifetime, Names, PrivateKey, Serial, Signer, Subject,
    Usage, Validity, pem,
};

use super::{Bench, Failure, remove};
use crate::common::figure::Figure;

const ROWS: [u32; 2] = [10_000, 100_000];
/// The fastest run is reported.
const RUNS: usize = 3;
/// How often the memory of the process is read.
const SAMPLE: Duration = Duration::from_millis(5);

impl Bench {
    pub(super) fn imports(&self) -> Result<(), Failure> {
        println!("\nca import\n   rows   seconds   MiB");
        let mut times = Vec::new();
        for rows in ROWS {
            let source = self.path("source");
            write_source(&source, rows)?;
            let runs = (0..RUNS).map(|_| self.import(&source)).collect::<Result<Vec<_>, _>>()?;
            let (time, kib) = runs.into_iter().min().unwrap_or_default();
            println!("{rows:>7} {:>9.2} {:>5}", time.as_secs_f64(), kib / 1024);
            times.push(time.as_secs_f64());
            remove(&source)?;
        }
        Figure::ratio(
            format!("wall time of `ca import` for {} certificates, over {}", ROWS[1], ROWS[0]),
            times[1] / times[0],
        )
        .at_most(12.0)
        .being(times[1], "s")
        .print();
        Ok(())
    }

    /// Returns the wall time, and the peak of the resident memory in KiB.
    fn import(&self, source: &Path) -> Result<(Duration, u64), Failure> {
        let (out, begin, mut peak) = (self.path("imported"), Instant::now(), 0);
        let mut command = self.certus();
        let mut child =
            command.args(["ca", "import"]).arg(source).arg("-o").arg(&out).stdout(Stdio::null()).spawn()?;
        let status = loop {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
            let kib = status
                .lines()
                .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
            peak = kib.unwrap_or(peak);
            match child.try_wait()? {
                Some(status) => break status,
                None => std::thread::sleep(SAMPLE),
            }
        };
        let time = begin.elapsed();
        remove(&out)?;
        if status.success() { Ok((time, peak)) } else { Err(format!("ca import: {status}").into()) }
    }
}

fn write_source(dir: &Path, rows: u32) -> Result<(), Failure> {
    let (key, now) = (PrivateKey::generate(KeyType::P256)?, certus_node::system_clock()());
    let validity = Validity::starting(now, Lifetime::from_days(365));
    let root = Issuer::new_root(
        &AuthorityPlan::new("CN=Root".parse()?, None, validity),
        Serial::from_random([7; 16]),
        &key,
    )?;
    let leaf_key = PrivateKey::generate(KeyType::P256)?;
    fs::create_dir_all(dir.join("newcerts"))?;
    fs::write(dir.join("ca.crt"), root.certificate().to_pem())?;
    fs::write(dir.join("ca.key"), key.to_pem()?.as_bytes())?;
    fs::set_permissions(dir.join("ca.key"), std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let [start, end] = [now, validity.not_after].map(|at| at.to_string().replace(['-', ':', 'T'], ""));
    let mut index = String::new();
    for number in 1..=rows {
        let (name, serial) =
            (format!("host-{number}.example.org"), Serial::from_random(u128::from(number).to_be_bytes()));
        let names = Names::new([name.parse::<AltName>()?])?;
        let plan = CertPlan::new(Subject::common_name(&name)?, names, Usage::SERVER, validity);
        let der = root.sign_cert(&plan, leaf_key.public_key(), serial, &key)?;
        fs::write(dir.join(format!("newcerts/{serial}.pem")), pem::encode(pem::CERTIFICATE, &der))?;
        let (state, revoked) = if number % 10 == 0 { ("R", start.as_str()) } else { ("V", "") };
        writeln!(index, "{state}\t{end}\t{revoked}\t{serial}\tunknown\t/CN={name}")?;
    }
    Ok(fs::write(dir.join("index.txt"), index)?)
}
