//! Every refusal has a code, a short message and a hint.

use certus_pki::{Explain, error_code};
use certus_subjects::decision::{Refusal, RenewalDenied};

use super::examples::refusals;

#[test]
fn every_refusal_has_a_known_code_and_a_one_line_message() {
    for refusal in refusals() {
        let explained = refusal.explain();
        let message = &explained.message;
        assert!(error_code::ALL.contains(&explained.code), "{refusal:?}");
        assert!(!message.ends_with('.') && !message.contains('\n'), "{message}");
        assert!(!message.starts_with(char::is_uppercase), "{message}");
    }
}

#[test]
fn refusals_that_operators_can_cause_have_a_hint() {
    let ours = |refusal: &Refusal| {
        matches!(
            refusal,
            Refusal::PlanMismatch { .. }
                | Refusal::SerialInUse { .. }
                | Refusal::RootNotActive { .. }
                | Refusal::AlreadyExists { .. }
                | Refusal::AlreadyRevoked { .. }
                | Refusal::OutOfBounds { .. }
                | Refusal::RenewalRefused { why: RenewalDenied::CertOfOtherNode, .. }
        )
    };
    for refusal in refusals().iter().filter(|refusal| !ours(refusal)) {
        assert!(refusal.explain().hint.is_some(), "{refusal:?}");
    }
}
