//! Saves a CA in a directory, loads it again, and issues a certificate. `certus --ca DIR` uses the same directory.
//!
//! `cargo run -p certus-examples --example save_and_load`
#![allow(clippy::print_stdout, reason = "an example prints its result")]

use std::error::Error;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use certus_cadir::{Access, CaDir, Existing, Layout, LeafKey, NewAuthority, NewLeaf, Role, Secrets};
use certus_pki::{KeyType, Lifetime, Names, PrivateKey, Serial, Signer, UnixTime};

/// Creates a CA, and saves it as `ca.crt` and `ca.key` in `path`.
pub fn save(path: &Path, now: UnixTime) -> Result<(), Box<dyn Error>> {
    let root = NewAuthority::new("CN=Example Root".parse()?, KeyType::P384, Lifetime::from_days(3650));
    let root = NewAuthority { path_len: Some(0), ..root };
    let mut dir = CaDir::make(path, Layout::Mesh)?;
    dir.init(&root, None, &Secrets::default(), false, now, &mut random_serial)?;
    Ok(())
}

/// Loads the CA, and returns a certificate for `key` as PEM. The CA records it.
pub fn load_and_issue(path: &Path, key: &PrivateKey, now: UnixTime) -> Result<String, Box<dyn Error>> {
    let (names, key) = (Names::new(["web.example.com".parse()?])?, LeafKey::Theirs(key.public_key().clone()));
    let leaf = NewLeaf::new(Role::Agent, "CN=web".parse()?, names, Lifetime::from_days(90), key);
    let mut dir = CaDir::open(path, Access::Change)?;
    let signing = dir.signing(&Secrets::default(), now)?;
    let issued = dir.issue(&signing, vec![leaf], Existing::Refuse, now, &mut random_serial)?;
    Ok(issued.into_iter().map(|leaf| leaf.chain).collect())
}

fn random_serial() -> Serial {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("the operating system has a random number generator");
    Serial::from_random(bytes)
}

fn main() -> Result<(), Box<dyn Error>> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let now = UnixTime::from_secs(i64::try_from(since.as_secs())?);
    let dir = tempfile::tempdir()?;
    save(dir.path(), now)?;
    print!("{}", load_and_issue(dir.path(), &PrivateKey::generate(KeyType::P256)?, now)?);
    Ok(())
}
