//! Golden bytes of the values of the feature `reports`.

use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::settings::Webhook;

use super::examples::AT;
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::operator;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/webhook.hex");

#[test]
fn the_encodings_have_not_changed() {
    let command = |sealed| Command::from(LifeCycleCommand::SetWebhook { sealed, by: operator() });
    let today = [
        checked("set", &command(Some(b"sealed".to_vec()))),
        checked("remove", &command(None)),
        checked("audit", &rotation::audit(Event::LifeCycle(LifeCycleEvent::WebhookChanged { is_set: true }))),
        checked("webhook", &Webhook { sealed: b"sealed".to_vec(), set_at: AT, by: operator() }),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "webhook.hex would now be:\n{today}");
}
