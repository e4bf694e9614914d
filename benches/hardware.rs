//! Issuing by a manager whose issuer's key is in SoftHSM, compared with the module's own signing rate in one session.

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
const ISSUER_KEY: &str = "CERTUS_ISSUER_KEY";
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
    let dir = cluster::on_disk()?;
    let cluster = Cluster::start_with(dir.path(), cluster::certus()?).await?;
    let channels = cluster.channels(CLIENTS).await?;
    let module = Pkcs11::new(MODULE)?;
    module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
    let slot = *module.get_slots_with_initialized_token()?.first().ok_or("there is no token")?;
    let session = module.open_ro_session(slot)?;
    session.login(UserType::User, Some(&PIN.into()))?;
    println!("load {}; each second: signatures of the module, certificates of the manager", common::load());
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let raw = signatures_a_second(&session)?;
        let requests = Requests::make(channels[0].clone(), &format!("r{round}"), 15_000).await?;
        let (made, took) = cluster::issue(&channels, &requests, SLICE).await?;
        let issued = made / took.as_secs_f64();
        println!("{raw:>8.0} {issued:>8.0}");
        rounds.push((issued / raw, issued));
    }
    let (ratio, issued) =
        (median(rounds.iter().map(|round| round.0)), median(rounds.iter().map(|round| round.1)));
    Figure::ratio("rate of issuing through SoftHSM, over its raw signing rate", ratio)
        .at_least(0.5)
        .being(issued, "a second")
        .print();
    Ok(())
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
