//! An OCSP request: any bytes are parsed or rejected, and a parsed request can be answered.
#![no_main]

use std::sync::LazyLock;

use certus_pki::ocsp::{OcspRequest, OcspResponder, OcspStatus};
use certus_pki::{CaPlan, Issuer, KeyType, Lifetime, PrivateKey, Serial, UnixTime, Validity};
use libfuzzer_sys::fuzz_target;

const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

static CA: LazyLock<(Issuer, PrivateKey)> = LazyLock::new(|| {
    let key = PrivateKey::generate(KeyType::P256).expect("a key");
    let plan =
        CaPlan::root(&"prod".parse().expect("a name"), Validity::starting(NOW, Lifetime::from_days(1)));
    (Issuer::self_signed(&plan, Serial::from_random([1; 16]), &key).expect("a root"), key)
});

fuzz_target!(|der: &[u8]| {
    let Ok(request) = OcspRequest::from_der(der) else { return };
    let (ca, key) = &*CA;
    for asked in &request.certs {
        let _ = (asked.serial(), asked.is_issued_by(ca.certificate()));
    }
    let statuses = vec![OcspStatus::Good; request.certs.len()];
    let responder = OcspResponder { certificate: &ca.certificate().der, key };
    responder.answer(&request, &statuses, (NOW, NOW)).expect("a parsed request can be answered");
});
