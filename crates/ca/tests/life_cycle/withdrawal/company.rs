//! The states of a root below a company, as events of both properties. The oracle is the company's own record.

use certus_ca::{Command, LifeCycleCommand, RootSignature};
use certus_pki::Lifetime;

use super::Cluster;
use super::events::Event;
use crate::Checked;
use crate::world::{admin, mix};

const STEP: &str = "revoke-signatures";

#[derive(Clone, Copy, Debug)]
pub(super) enum RootEvent {
    /// The company signs for this many days.
    Sign(u32),
    RemoveSignature,
    Rotate,
    /// Also without an answer.
    Finish,
    /// The company revokes what the status names, and an admin ticks that off.
    RevokeSignatures,
}

/// The states that some sequence must reach.
pub(super) const STATES: [&str; 6] = ["Signed", "Awaited", "ThroughFormerRoot", "Missing", "Expired", STEP];

/// Adds events of the root to every third sequence.
pub(super) fn interleave(mut events: Vec<Event>, seed: u64) -> Vec<Event> {
    use RootEvent::*;
    const ALL: [RootEvent; 8] =
        [Sign(1), Sign(999), Sign(999), RemoveSignature, Rotate, Rotate, Finish, RevokeSignatures];
    if seed.is_multiple_of(3) {
        for place in (0..events.len()).step_by(2).rev() {
            events.insert(place, Event::Root(ALL[(mix(seed ^ place as u64) % 8) as usize]));
        }
    }
    events
}

/// What the company has signed.
#[derive(Clone, Default)]
pub(super) struct Company {
    valid: Vec<RootSignature>,
    /// Those that were renewed, removed or revoked.
    withdrawn: Vec<RootSignature>,
}

impl Cluster {
    pub(super) fn change_root(&mut self, event: RootEvent) -> bool {
        let (signing, by) = (self.world.root().issuer.key_hash(), admin());
        let mut company = self.company.clone();
        let command = match event {
            RootEvent::Sign(days) => {
                let signature = self.world.answer(Lifetime::from_days(days));
                company.withdrawn.extend(company.valid.iter().filter(|one| one.root == signing).cloned());
                company.valid.push(signature.clone());
                LifeCycleCommand::SetRootSignature { signature: Some(signature), by }.into()
            }
            RootEvent::RemoveSignature => {
                company.withdrawn.extend(company.valid.clone());
                LifeCycleCommand::SetRootSignature { signature: None, by }.into()
            }
            RootEvent::Rotate => self.world.rotation(false),
            RootEvent::Finish => Command::FinishRootRotation { signing, by },
            RootEvent::RevokeSignatures => {
                let text = self.step(STEP).unwrap_or_default();
                company.withdrawn.extend(company.valid.extract_if(.., |one| text.contains(&serial(one))));
                self.seen.extend((!text.is_empty()).then(|| STEP.to_owned()));
                LifeCycleCommand::EndStep { name: STEP.to_owned(), skip: false, by }.into()
            }
        };
        let is_done = self.apply(command).is_some();
        if is_done {
            self.company = company;
        }
        self.follow_root();
        self.seen.extend(self.state().map(|company| format!("{:?}", company.state)));
        is_done
    }

    /// Lets the managers use the root that signs, after a rotation or a restore.
    pub(super) fn follow_root(&mut self) {
        let signing = certus_ca::signing_root(&self.world.store).unwrap().unwrap().key_hash;
        self.world.model.record.signing =
            self.world.roots.iter().position(|(root, _)| root.issuer.key_hash() == signing).unwrap();
    }

    fn state(&self) -> Option<certus_ca::Company> {
        certus_ca::company(&self.world.store, self.world.now()).unwrap()
    }

    fn step(&self, name: &str) -> Option<String> {
        let steps = certus_ca::checklist(
            &self.world.store,
            &Default::default(),
            Default::default(),
            self.world.now(),
        );
        steps.unwrap().into_iter().find(|step| step.name == name).map(|step| step.text)
    }

    /// Checks that chains have the signing root's signature and no withdrawn one, and that the status names what is left.
    pub(super) fn check_company(&self) -> Checked {
        let (Company { valid, withdrawn }, now) = (&self.company, self.world.now());
        if valid.is_empty() && withdrawn.is_empty() {
            return Ok(());
        }
        let trusted = certus_ca::current_roots(&self.world.store, now).unwrap();
        let is_presented =
            |one: &&RootSignature| trusted.intermediates.iter().any(|ca| ca.der == one.path[0]);
        ensure!(!withdrawn.iter().any(|one| is_presented(&one)), "a withdrawn signature is presented");
        let live = || valid.iter().filter(|one| now <= one.not_after);
        let mut installed = live().filter(|one| !withdrawn.contains(one)).peekable();
        let has_company = installed.peek().is_some();
        match installed.find(|one| one.root == self.world.root().issuer.key_hash()) {
            Some(current) => ensure!(is_presented(&current), "the root's signature is not presented"),
            None => ensure!(!has_company || self.step("company").is_some(), "the missing answer is no step"),
        }
        let text = self.step(STEP).unwrap_or_default();
        let in_use = valid.iter().find(is_presented).map(|one| one.root);
        for one in live() {
            let is_trusted = trusted.roots.iter().any(|root| root.key_hash() == one.root);
            match text.contains(&serial(one)) {
                true => ensure!(in_use != Some(one.root), "the status asks to revoke a signature in use"),
                false => ensure!(
                    is_trusted || in_use == Some(one.root),
                    "no step names the signature of an ended root"
                ),
            }
        }
        Ok(())
    }
}

fn serial(signature: &RootSignature) -> String {
    signature.certificate().unwrap().serial.to_string()
}

#[test]
fn i6_a_step_names_a_signature_that_chains_have_lost() {
    use RootEvent::*;
    let root = |events: &[RootEvent]| Vec::from_iter(events.iter().copied().map(Event::Root));
    let by_expiry = [root(&[Sign(999), Sign(1), Rotate, Finish]), vec![Event::Wait(3)]].concat();
    let by_length = root(&[Sign(999), Rotate, Finish, Rotate, Finish, Rotate, Finish, Rotate]);
    for events in [by_expiry, by_length] {
        let end = Cluster::new(20_270_104).run(&events).unwrap();
        let text = end.step(STEP).unwrap_or_default();
        assert!(text.contains(&serial(&end.company.valid[0])), "{events:?}: {text}");
    }
}

#[test]
fn i6_a_full_record_refuses_a_signature_and_forgets_none() {
    let mut cluster = Cluster::new(crate::seed());
    let accepted = (0..200).take_while(|_| cluster.change_root(RootEvent::Sign(999))).count();
    assert_eq!(accepted, 128);
    for event in [RootEvent::Rotate, RootEvent::Sign(999), RootEvent::Finish] {
        assert!(cluster.cause(Event::Root(event)), "{event:?}");
    }
    assert_eq!(cluster.check_company(), Ok(()));
}
