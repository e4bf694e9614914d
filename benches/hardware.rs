//! Issuing by a manager whose issuer's key is in SoftHSM, compared with the module's own signing rate in one session,
//! and with a manager whose key is in a file.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, ObjectClass};
use cryptoki::session::{Session, UserType};

use crate::common;
use crate::common::cluster::{self, Cluster, Requests};
use crate::common::figure::Figure;
use crate::common::{Failure, median};

const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
const PIN: &str = "pin-of-the-bench";
const ISSUER_KEY: &str = "CERTUS_BENCH_ISSUER_KEY";
const CLIENTS: usize = 16;
const ROUNDS: usize = 5;
const SLICE: Duration = Duration::from_secs(2);

pub(crate) fn main() -> Result<(), Failure> {
    if common::has("--inside") {
        return common::runtime()?.block_on(compare());
    }
    // SoftHSM finds its settings through the environment, so the benchmark runs in a second process.
    let dir = tempfile::tempdir()?;
    let [tokens, settings, pin] = ["tokens", "softhsm.conf", "pin"].map(|name| dir.path().join(name));
    std::fs::create_dir(&tokens)?;
    std::fs::write(&settings, format!("directories.tokendir = {}\n", tokens.display()))?;
    std::fs::write(&pin, PIN)?;
    std::fs::set_permissions(&pin, PermissionsExt::from_mode(0o600))?;
    let mut create = Command::new("softhsm2-util");
    create.args(["--init-token", "--free", "--label", "bench", "--pin", PIN, "--so-pin", PIN]);
    let mut inside = Command::new(std::env::current_exe()?);
    let uri = format!("pkcs11:token=bench?module-path={MODULE}&pin-source={}", pin.display());
    inside.args(["hardware", "--inside"]).env(ISSUER_KEY, uri);
    for mut command in [create, inside] {
        if !command.env("SOFTHSM2_CONF", &settings).status()?.success() {
            return Err(format!("{command:?} failed").into());
        }
    }
    Ok(())
}

async fn compare() -> Result<(), Failure> {
    let (dir, other_dir) = (cluster::on_disk()?, cluster::on_disk()?);
    let options = ["--issuer-key", &std::env::var(ISSUER_KEY)?];
    let in_token = Cluster::start_with_options(dir.path(), cluster::certus()?, 1, &options).await?;
    let in_file = Cluster::start_with(other_dir.path(), cluster::certus()?).await?;
    let module = Pkcs11::new(MODULE)?;
    module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
    let slot = *module.get_slots_with_initialized_token()?.first().ok_or("there is no token")?;
    let session = module.open_ro_session(slot)?;
    session.login(UserType::User, Some(&PIN.into()))?;
    println!(
        "load {}; each second: signatures of the module, certificates with the key there, and in a file",
        common::load()
    );
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let raw = signatures_a_second(&session)?;
        let issued = certificates_a_second(&in_token, round).await?;
        let from_file = certificates_a_second(&in_file, round).await?;
        println!("{raw:>8.0} {issued:>8.0} {from_file:>8.0}");
        rounds.push([issued, issued / raw, issued / from_file]);
    }
    let [issued, of_raw, of_file] = [0, 1, 2].map(|column| median(rounds.iter().map(|round| round[column])));
    Figure::ratio("rate of issuing through SoftHSM, over its raw signing rate", of_raw)
        .at_least(0.5)
        .being(issued, "a second")
        .print();
    Figure::ratio("rate of issuing through SoftHSM, over that with the key in a file", of_file).print();
    Ok(())
}

async fn certificates_a_second(cluster: &Cluster, round: usize) -> Result<f64, Failure> {
    let channels = cluster.channels(CLIENTS).await?;
    let requests = Requests::make(channels[0].clone(), &format!("r{round}"), 15_000).await?;
    let (made, took) = cluster::issue(&channels, &requests, SLICE).await?;
    Ok(made / took.as_secs_f64())
}

/// Signs with the key of the manager's issuer.
fn signatures_a_second(session: &Session) -> Result<f64, Failure> {
    let keys = session.find_objects(&[Attribute::Class(ObjectClass::PRIVATE_KEY)])?;
    let key = *keys.first().ok_or("the manager has no key in the token")?;
    let (begin, mut made) = (Instant::now(), 0.0);
    while begin.elapsed() < SLICE {
        session.sign(&Mechanism::Ecdsa, key, &[7; 32])?;
        made += 1.0;
    }
    Ok(made / begin.elapsed().as_secs_f64())
}
