//! Compares the generated code in `src/v1.rs` with the protocol; regenerates it on request.
//!
//! The code is kept in the repository because its generator takes longer to build than the code itself.

mod services;

use std::fs;

/// After a change of the protocol run `CERTUS_GENERATE=1 cargo test -p certus-wire`.
#[test]
fn the_generated_code_matches_the_protocol() {
    let out = tempfile::tempdir().unwrap();
    let files = protox::compile(["certus/v1/certus.proto"], ["proto"]).unwrap();
    // `Debug` is implemented by hand for messages with a secret, and omits it (I7).
    let secret = [".certus.v1.JoinRequest", ".certus.v1.CreateTokenReply", ".certus.v1.ServiceToken"];
    let mut generator = prost_build::Config::new();
    generator.out_dir(out.path()).skip_debug(secret).service_generator(Box::new(services::Services));
    generator.compile_fds(files).unwrap();
    let generated = fs::read_to_string(out.path().join("certus.v1.rs")).unwrap();
    if std::env::var_os("CERTUS_GENERATE").is_some() {
        fs::write("src/v1.rs", &generated).unwrap();
    }
    let same = fs::read_to_string("src/v1.rs").unwrap() == generated;
    assert!(same, "src/v1.rs does not match the protocol: CERTUS_GENERATE=1 cargo test -p certus-wire");
}
