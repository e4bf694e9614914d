//! Manifests for `kubernetes inject`: any text is read or rejected, and a second run changes nothing.
#![no_main]

use certus_kubernetes::inject::{Options, inject};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let options = Options { image: Some("certus:1".to_owned()), ..Options::default() };
    if let Ok(first) = inject(text, &options) {
        let second = inject(&first.text, &options).map(|second| second.text);
        assert_eq!(second, Ok(first.text));
    }
});
