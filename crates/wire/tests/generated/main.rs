//! Compares the generated code in `src` with the protocols; regenerates it on request.
//!
//! The code is kept in the repository because its generator takes longer to build than the code itself.

mod services;

use std::fs;

/// Each protocol, its package as prost names it, and its generated file.
const PROTOCOLS: [(&str, &str, &str); 3] = [
    ("certus/v1/certus.proto", "certus.v1", "src/v1.rs"),
    ("spiffe/workload.proto", "_", "src/spiffe.rs"),
    ("envoy/sds.proto", "envoy.service.secret.v3", "src/sds.rs"),
];

/// After a change of a protocol run `CERTUS_GENERATE=1 cargo test -p certus-wire`.
#[test]
fn the_generated_code_matches_the_protocol() {
    let out = tempfile::tempdir().unwrap();
    let files = protox::compile(PROTOCOLS.map(|(protocol, ..)| protocol), ["proto"]).unwrap();
    // `Debug` is implemented by hand for messages with a secret, and omits it (I7).
    let secret = [
        ".certus.v1.JoinRequest",
        ".certus.v1.CreateTokenReply",
        ".certus.v1.RedeemCodeRequest",
        ".certus.v1.RedeemCodeReply",
        ".certus.v1.ServiceToken",
        ".certus.v1.AdmitRequest",
        ".certus.v1.RenewRequest",
        ".certus.v1.TestRulesRequest",
    ];
    let with_key = [".X509SVID", ".envoy.service.secret.v3.DataSource"];
    let mut generator = prost_build::Config::new();
    generator
        .out_dir(out.path())
        .skip_debug(secret.iter().chain(&with_key))
        .service_generator(Box::new(services::Services));
    generator.compile_fds(files).unwrap();
    for (_, package, file) in PROTOCOLS {
        let generated = fs::read_to_string(out.path().join(format!("{package}.rs"))).unwrap();
        if std::env::var_os("CERTUS_GENERATE").is_some() {
            fs::write(file, &generated).unwrap();
        }
        let same = fs::read_to_string(file).unwrap() == generated;
        assert!(same, "{file} does not match the protocol: CERTUS_GENERATE=1 cargo test -p certus-wire");
    }
}
