//! A login by an admission rule, and its renewal by later commands.

use certus_client::api::{ByRule, Joined};
use certus_client::home::{RuleLogin, host_id};
use certus_client::operator::{ManagerClient, is_renewal_due};
use certus_node::{RuleJoin, no_pin};
use certus_pki::{Diagnostic, KeyType, Lifetime, PrivateKey, Role, error_code};
use certus_runtime::clock::system_clock;
use certus_sources::oidc::OidcSource;

use crate::{Progress, Request, Session, is_expired, not_saved};

/// A manager reads the new key of an issuer within ten seconds.
const TIMEOUT: Lifetime = Lifetime::from_secs(20);

/// Where the token of a login comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleMethod {
    /// A program has a source, with which later commands renew.
    Source(OidcSource),
    /// A person logs in at her provider.
    Sso {
        /// The rule, if several may match.
        rule: Option<String>,
        /// True for the device flow.
        no_browser: bool,
    },
}

impl RuleMethod {
    fn of(stored: RuleLogin) -> Option<RuleMethod> {
        let RuleLogin { source, audience, rule, no_browser, .. } = stored;
        let Some(source) = source else { return Some(RuleMethod::Sso { rule, no_browser }) };
        let mut source = OidcSource::new(source.parse().ok()?);
        source.audience = audience;
        source.rule = rule;
        Some(RuleMethod::Source(source))
    }

    fn stored(self, identity: String) -> RuleLogin {
        match self {
            RuleMethod::Source(OidcSource { source, audience, rule, .. }) => {
                RuleLogin { identity, source: Some(source.to_string()), audience, rule, no_browser: false }
            }
            RuleMethod::Sso { rule, no_browser } => {
                RuleLogin { identity, source: None, audience: None, rule, no_browser }
            }
        }
    }
}

/// Returns the method of a login by a rule. A request without options repeats the `last` one.
pub(crate) fn method_of(request: &Request<'_>, last: Option<RuleMethod>) -> Option<RuleMethod> {
    let is_plain =
        request.manager.is_none() && request.token.is_none() && request.id.is_none() && !request.force;
    request.rule.clone().or(last.filter(|_| is_plain))
}

impl Session<'_> {
    /// Renews the login of a program if that is due, or repeats it if it has expired.
    ///
    /// # Errors
    /// The login by a rule has expired, and there is no new one.
    pub async fn renew_if_due(&self) -> Result<(), Diagnostic> {
        let due = || {
            let stored = self.home.identity().ok()?.filter(|stored| is_renewal_due(&stored.leaf))?;
            Some((self.last_method()?, stored.leaf.not_after))
        };
        // Another command may renew at this moment.
        let _lock = match due() {
            None => return Ok(()),
            Some((RuleMethod::Sso { .. }, _)) => None,
            Some((RuleMethod::Source(_), _)) => Some(self.home.lock_identity()?),
        };
        let Some((method, end)) = due() else { return Ok(()) };
        let now = system_clock()();
        let expired = format!("login expired {}", end.relative_to(now));
        match &method {
            RuleMethod::Source(_) if end < now => match self.join(&Request::default(), &method).await {
                Err(why) if why.code == error_code::TOKEN_USED_UP => {
                    Err(Diagnostic::new(why.code, format!("this {expired}, and its JWT is used up"))
                        .hint("put a new JWT into its source, or give the rule a longer --lifetime"))
                }
                joined => joined.map(drop),
            },
            RuleMethod::Source(source) => {
                if let Err(why) = self.renew(source).await {
                    (self.show)(Progress::NotRenewed(end, &why));
                }
                Ok(())
            }
            RuleMethod::Sso { rule, no_browser } if end < now => {
                let flow = if *no_browser { " --no-browser" } else { "" };
                let rule = rule.as_ref().map(|rule| format!(" --rule {rule}")).unwrap_or_default();
                Err(Diagnostic::new(error_code::OWN_CERTIFICATE, format!("your {expired}"))
                    .hint(format!("{} --sso{flow}{rule}", self.command)))
            }
            RuleMethod::Sso { .. } => Ok(()),
        }
    }

    pub(crate) fn last_method(&self) -> Option<RuleMethod> {
        RuleMethod::of(self.home.rule_login(&self.home.identity().ok()??.identity)?)
    }

    pub(crate) async fn by_rule(
        &self,
        request: &Request<'_>,
        method: &RuleMethod,
    ) -> Result<String, Diagnostic> {
        self.check_replaceable(request)?;
        let RuleMethod::Source(source) = method else { return self.join(request, method).await };
        let _lock = self.home.lock_identity()?;
        let known_pin = self.home.last_known().ok().flatten().and_then(|known| known.root.parse().ok());
        // The token may be the one that this user has joined with, which admits no other key.
        if self.last_method().as_ref() == Some(method)
            && self.target(request)?.pin == known_pin
            && let Ok(address) = self.renew(source).await
        {
            return Ok(address);
        }
        self.join(request, method).await
    }

    /// A login by a rule can be repeated at any time, so nothing is lost with it.
    fn check_replaceable(&self, request: &Request<'_>) -> Result<(), Diagnostic> {
        let has_expired = self.home.identity().is_ok_and(|stored| stored.as_ref().is_some_and(is_expired));
        if request.force || has_expired || self.last_method().is_some() {
            Ok(())
        } else {
            self.home.refuse_replacing()
        }
    }

    /// For a program, the caller holds the lock of the identity. Nobody holds it while a person logs in.
    async fn join(&self, request: &Request<'_>, method: &RuleMethod) -> Result<String, Diagnostic> {
        let target = self.target(request)?;
        let pin = target.pin.ok_or_else(|| no_pin("certus login"))?;
        let key = match method {
            RuleMethod::Source(_) => self.pending_key(self.home.identity().ok().flatten().as_ref())?,
            // Her token is never repeated, and another login may wait at the same time.
            RuleMethod::Sso { .. } => PrivateKey::generate(KeyType::P256)?,
        };
        let join = RuleJoin {
            managers: &target.managers,
            pin,
            role: Role::Client,
            name: &host_id(),
            key: &key,
            timeout: TIMEOUT,
            clock: &system_clock(),
        };
        let save = |(address, joined): (String, Joined)| {
            self.save(&address, &joined, &key).map_err(not_saved)?;
            self.home
                .keep_rule_login(&method.clone().stored(joined.identity.to_string()))
                .map_err(not_saved)?;
            Ok(address)
        };
        match method {
            RuleMethod::Source(source) => save(join.with_source(source).await?),
            RuleMethod::Sso { rule, no_browser } => {
                let tokens = self.ask_person(&join, rule.as_deref(), *no_browser).await?;
                let _lock = self.home.lock_identity()?;
                self.check_replaceable(request)?;
                let rule = ByRule { name: rule.as_deref(), access_token: &tokens.access, tag: &tokens.tag };
                save(join.with_token(&tokens.id, rule).await?)
            }
        }
    }

    async fn renew(&self, source: &OidcSource) -> Result<String, Diagnostic> {
        let managers = ManagerClient::under(self.home, self.managers, self.home.require_identity()?)?;
        let token = source.token(managers.cluster()).await?;
        managers.renew_with(self.home, &token, source.rule.as_deref().unwrap_or_default()).await?;
        Ok(managers.working().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_login_without_options_repeats_the_last_one() {
        let device = RuleMethod::Sso { rule: Some("staff".into()), no_browser: true };
        let browser = RuleMethod::Sso { rule: None, no_browser: false };
        let last = RuleMethod::of(device.clone().stored(String::new()));
        for (request, expected) in [
            (Request::default(), Some(device)),
            (Request { rule: Some(browser.clone()), ..Request::default() }, Some(browser)),
            (Request { manager: Some("other:7443".into()), ..Request::default() }, None),
            (Request { id: "ann".parse().ok(), ..Request::default() }, None),
            (Request { force: true, ..Request::default() }, None),
        ] {
            assert_eq!(method_of(&request, last.clone()), expected);
        }
    }
}
