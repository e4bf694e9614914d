//! Redeems the code of a person's login, and tags its tokens so that every manager can tell that they belong together.
//!
//! The caller has no certificate. It chooses neither the URL nor the grant type, and gets no refresh token.

use std::net::IpAddr;
use std::time::Instant;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use certus_ca::{AdmissionRule, Candidate};
use certus_pki::defaults::RULE_TOKEN_BYTES_MAX;
use certus_pki::{Diagnostic, Sha256, error_code};
use certus_sources::oidc::{Code, ProviderClient, redeem};
use certus_wire::v1;

use super::{Admission, Proof};

/// The most codes that a manager redeems at once (I6).
pub(super) const AT_ONCE: usize = 64;
/// A code counts as this many calls in the rate limit of its network: providers throttle a manager's address.
const COST: usize = 5;

impl Admission {
    /// Returns the provider's response; `None` if no rule lets the managers call that provider. `log` gets its refusal.
    pub async fn redeem(
        &self,
        request: v1::RedeemCodeRequest,
        from: IpAddr,
        log: impl Fn(&Diagnostic),
    ) -> Result<Option<v1::RedeemCodeReply>, Diagnostic> {
        let v1::RedeemCodeRequest { issuer, client_id, code, code_verifier, redirect_uri } = request;
        if code.len() + code_verifier.len() + redirect_uri.len() > RULE_TOKEN_BYTES_MAX {
            return Err(Diagnostic::new(error_code::BAD_MESSAGE, "the code is too long"));
        }
        let code = Code {
            value: code.into(),
            verifier: code_verifier.into(),
            redirect: Some(redirect_uri).filter(|uri| !uri.is_empty()),
        };
        let candidates = self.candidates()?;
        let clients = candidates.iter().filter_map(|one| client_of(&one.rule, &candidates));
        let named = clients.filter(|client| client.issuer == issuer && client.id == client_id);
        let Some(client) = named.min_by_key(|client| client.secret.is_empty()) else { return Ok(None) };
        let busy = || Diagnostic::new(error_code::RATE_LIMITED, "too many logins at once");
        (0..COST).try_for_each(|_| self.code_rate.take(from, Instant::now())).map_err(|_| busy())?;
        let _permit = self.redeeming.try_acquire().map_err(|_| busy())?;
        let response = redeem(client.clone(), &code).await?;
        if let Err(error) = &response
            && error.is_final()
        {
            log(&Diagnostic::new(error_code::NO_OIDC_TOKEN, "the provider refuses it")
                .fact("issuer", &issuer)
                .fact("error", &error.code));
        }
        Ok(Some(match response {
            Ok(tokens) => v1::RedeemCodeReply {
                tag: self.tag(&client, &tokens.id, &tokens.access).unwrap_or_default(),
                id_token: tokens.id.to_string(),
                access_token: tokens.access.to_string(),
                ..Default::default()
            },
            Err(error) => v1::RedeemCodeReply {
                error: error.code,
                error_description: error.description,
                ..Default::default()
            },
        }))
    }

    /// Returns true if a manager has got both tokens in one response to `client`.
    pub(super) fn has_redeemed(&self, client: &ProviderClient, proof: Proof<'_>) -> bool {
        self.tag(client, proof.token, proof.access_token)
            .is_some_and(|own| verify_slices_are_equal(&own, proof.tag).is_ok())
    }

    /// A manager that was reported as compromised lacks the newest salt.
    fn tag(&self, client: &ProviderClient, id_token: &str, access_token: &str) -> Option<Vec<u8>> {
        let cluster = self.state.read(|view| certus_ca::cluster_state(view)).ok()??;
        let hashes = [client.issuer.as_str(), &client.id, id_token, access_token]
            .map(|text| *Sha256::of(text.as_bytes()).as_bytes());
        let key = self.dir.cluster_key().ok()?;
        Some(key.derived_secret("certus login tokens", hashes.as_flattened(), cluster.salts()).ok()?.to_vec())
    }
}

/// Returns the client of a rule for people, unless the rule has fixed keys: managers then never call its issuer.
/// Its scopes are the custom ones of all `candidates` with that client.
pub(super) fn client_of(rule: &AdmissionRule, candidates: &[Candidate]) -> Option<ProviderClient> {
    let login = rule.login.as_ref().filter(|_| rule.keys.is_none())?;
    Some(ProviderClient {
        issuer: rule.issuer.as_str().to_owned(),
        roots: rule.roots.clone().unwrap_or_default(),
        id: rule.audience.clone(),
        secret: login.client_secret.clone(),
        scopes: rule.client_among(candidates.iter().map(|one| &one.rule)).scopes,
        adds_usual_scopes: rule.has_default_scopes_among(candidates.iter().map(|one| &one.rule)),
        ..ProviderClient::default()
    })
}
