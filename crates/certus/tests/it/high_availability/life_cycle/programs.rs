//! The programs whose files workers keep: each certificate must pass their nginx from the moment it is signed.

use std::fs;

use certus_pki::{Certificate, pem};

use super::Stage;
use crate::support::harness::until;

impl Stage {
    /// Calls nginx with a certificate of each issuer of the manager in this place, as soon as that signs one.
    pub(super) fn call_with_new_certificates(&mut self, place: usize) -> Vec<String> {
        if self.gateway.is_none() {
            return Vec::new();
        }
        let worker = self.client_of(place, "new");
        let person = self.name("person");
        let (world, gateway) = (&self.group.world, self.gateway.as_ref().unwrap());
        gateway.require_accepted(&worker);
        let issue = format!(
            "--manager {} cert issue --cluster --role client {person}",
            self.group.places[place].address
        );
        until("the manager signs", || world.line(&issue).code == 0, || self.group.logs());
        gateway.require_accepted(&person);
        // A rotation would wait for it.
        world.line(&format!("--manager {} cert revoke {person}", self.group.places[place].address)).ok();
        [worker, person].map(|name| self.issuer_in(&format!("{name}.crt")).serial.to_string()).into()
    }

    /// Changes a setting, and calls nginx with new certificates until both issuers of a manager are replaced.
    pub(super) fn replace_issuers(&mut self, setting: &str) {
        let before = self.call_with_new_certificates(0);
        let command = self
            .group
            .world
            .daemon(&Vec::from_iter(["cluster", "set"].into_iter().chain(setting.split(' '))));
        let are_new = || self.call_with_new_certificates(0).iter().all(|issuer| !before.contains(issuer));
        until("new issuers sign", are_new, || command.log());
        assert_eq!(command.ended(), 0, "{}", self.group.world.everything_said());
    }

    /// Waits until no program is about to renew, which would make a dry run differ from its command.
    pub(super) fn until_programs_have_renewed(&self) {
        let is_current = |chain: &str| {
            let status = self.group.world.line("cluster status --json").ok().json();
            let roots = pem::decode(&self.group.world.line("cluster bundle").ok().stdout).unwrap();
            let mut roots = roots.iter().map(|root| Certificate::from_der(&root.der).unwrap());
            let signing =
                roots.find(|root| status["root_rotation"]["former_key_hash"] != root.key_hash().to_string());
            let issuer = self.issuer_in(chain);
            issuer.issuer == signing.unwrap().subject
                && self.group.places.iter().any(|place| issuer.common_name().ends_with(&place.id))
        };
        for chain in self.gateway.iter().flat_map(|_| ["edge-tls/tls.crt", "app-tls/tls.crt"]) {
            until("the programs have renewed", || is_current(chain), || self.group.world.everything_said());
        }
    }

    fn issuer_in(&self, chain: &str) -> Certificate {
        let text = fs::read_to_string(self.group.world.path(chain)).unwrap();
        Certificate::from_der(&pem::decode(&text).unwrap()[1].der).unwrap()
    }
}
