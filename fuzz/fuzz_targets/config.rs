//! The configuration: any text is parsed or rejected, for each kind of node. A parsed configuration can be
//! shown, and no error contains a value from the environment.
#![no_main]

use std::path::Path;

use certus_config::{Config, MtlsWord, NodeKind, Overrides, show, warnings};
use certus_pki::UnixTime;
use libfuzzer_sys::fuzz_target;

/// The value of `${A}`. No input contains it by chance.
const SECRET: &str = "hunter2: [a secret value";

fuzz_target!(|text: &str| {
    if text.contains(SECRET) {
        return;
    }
    let lookup = |name: &str| (name == "A").then(|| SECRET.to_owned());
    for node in [None, Some(NodeKind::Worker), Some(NodeKind::Agent)] {
        for mtls in [None, Some(MtlsWord::Permissive)] {
            match Config::parse(text, Path::new("f"), &lookup, Overrides { node, mtls, ca_bundle: None }) {
                Ok(config) => {
                    let _ = show(&config, Path::new("d")).to_yaml();
                    let _ = warnings(&config, UnixTime::from_secs(1_900_000_000));
                }
                Err(error) => {
                    let text = format!("{error} {error:?}");
                    assert!(!text.contains(SECRET), "{text}");
                }
            }
        }
    }
});
