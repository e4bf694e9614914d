//! An operator's login: by another operator's approval, with a join token, or by an admission rule.
//!
//! Decides when an identity is kept, renewed or replaced. It reads no arguments, and prints nothing.

mod by_rule;
mod by_token;
mod sso;

use certus_client::api::{ApprovalProgress, ApprovalRequest, Joined, await_approval};
use certus_client::files::{NewCredentials, Stored};
use certus_client::home::{self, Home, KnownCluster};
use certus_client::operator::ManagerClient;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, JoinToken, NodeId, PrivateKey, Role, Sha256, Signer, UnixTime, error_code};
use certus_runtime::clock::system_clock;

pub use by_rule::RuleMethod;
pub use by_token::for_operator;

/// A user's directory, and the options that all commands have.
pub struct Session<'a> {
    /// The directory with the identity.
    pub home: &'a Home,
    /// The managers that the options name.
    pub managers: &'a [String],
    /// The pin that the options name.
    pub pin: Option<Pin>,
    /// The command that logs this user in, for hints.
    pub command: String,
    /// Shows what the user must see meanwhile.
    pub show: Box<dyn Fn(Progress<'_>) + Send + Sync>,
}

/// The options of one login.
#[derive(Default)]
pub struct Request<'a> {
    /// The manager of a URL.
    pub manager: Option<String>,
    /// The pin of its cluster.
    pub pin: Option<Pin>,
    /// Set for a login by a rule.
    pub rule: Option<RuleMethod>,
    /// The join token that an option names.
    pub token: Option<ReadToken<'a>>,
    /// The join token in the environment.
    pub ambient_token: Option<ReadToken<'a>>,
    /// The id to ask for.
    pub id: Option<NodeId>,
    /// True if any identity may be replaced.
    pub force: bool,
}

/// Reads a join token, once it is needed.
pub type ReadToken<'a> = &'a (dyn Fn() -> Result<JoinToken, Diagnostic> + Sync);

/// The progress of a login, and its transient failures.
pub enum Progress<'a> {
    /// The state of the request for approval of the key with this hash.
    Approval(ApprovalProgress, Sha256),
    /// The person logs in at this address, in a browser on this machine.
    Browser(&'a str),
    /// The person logs in on any device.
    Device {
        /// The address to open.
        url: &'a str,
        /// The code to type or compare.
        code: &'a str,
    },
    /// The provider fails, and is asked again.
    ProviderFails(&'a Diagnostic),
    /// The login that expires at this time was not renewed.
    NotRenewed(UnixTime, &'a Diagnostic),
}

/// The managers, and what identifies their cluster.
struct Target {
    managers: Vec<String>,
    pin: Option<Pin>,
}

impl Session<'_> {
    /// Gets an identity and stores it. Returns the address of the manager.
    ///
    /// # Errors
    /// The user has an identity that would be lost, or is not admitted.
    pub async fn log_in(&self, request: &Request<'_>) -> Result<String, Diagnostic> {
        let home = self.home;
        if let Some(method) = by_rule::method_of(request, self.last_method()) {
            return self.by_rule(request, &method).await;
        }
        let former = home.identity()?.filter(is_expired);
        if former.is_none() && !request.force {
            if let Some(address) = self.follow_restore(request).await {
                return Ok(address);
            }
            home.refuse_replacing()?;
        }
        let target = self.target(request)?;
        let id = request.id.clone().unwrap_or_else(|| default_id(former.as_ref()));
        let key = self.pending_key(former.as_ref())?;
        // With a pin the user asks for approval: the variable may be set for a worker on this machine.
        let (address, joined) = match request
            .token
            .or(request.ambient_token.filter(|_| request.pin.is_none()))
        {
            Some(read) => by_token::join(&target.managers, &read()?, &id, request.id.is_some(), &key).await?,
            None => self.with_approval(&target, &id, &key, former.as_ref()).await?,
        };
        // An approval may take hours, in which another command may have stored an identity.
        let is_other = |stored: Stored| !is_expired(&stored) && stored.leaf.public_key != *key.public_key();
        if !request.force && home.identity().is_ok_and(|stored| stored.is_some_and(is_other)) {
            home.refuse_replacing().map_err(not_saved)?;
        }
        self.save(&address, &joined, &key).map_err(not_saved)?;
        Ok(address)
    }

    /// Keeps this user's identity if the URL names its cluster after a restore. Returns the address of the manager.
    async fn follow_restore(&self, request: &Request<'_>) -> Option<String> {
        let manager = request.manager.clone().filter(|_| request.token.is_none() && request.id.is_none())?;
        let managers = ManagerClient::under(self.home, &[manager], self.home.identity().ok()??).ok()?;
        managers.follow_restore(self.home).await.ok()?
    }

    /// Returns the manager of the URL, or else those of the cluster that this user used last.
    fn target(&self, request: &Request<'_>) -> Result<Target, Diagnostic> {
        if let Some(address) = &request.manager {
            return Ok(Target { managers: vec![address.clone()], pin: request.pin });
        }
        let known = self.home.last_known()?;
        let managers = match (self.managers, &known) {
            ([], Some(known)) => known.learned.iter().chain(&known.managers).cloned().collect(),
            (given, _) => given.to_vec(),
        };
        if managers.is_empty() {
            return Err(Diagnostic::new(error_code::USAGE, "which cluster?")
                .compared("certus://HOST:PORT#PIN", "no URL, and this user knows no cluster")
                .hint(FIND_URL));
        }
        Ok(Target { managers, pin: request.pin.or(self.pin).or_else(|| known?.root.parse().ok()) })
    }

    async fn with_approval(
        &self,
        target: &Target,
        id: &NodeId,
        key: &PrivateKey,
        former: Option<&Stored>,
    ) -> Result<(String, Joined), Diagnostic> {
        let pin = target.pin.ok_or_else(|| {
            Diagnostic::new(error_code::USAGE, "without a root fingerprint, the server could be any cluster")
                .compared("certus://HOST:PORT#PIN, or --pin HEX", "no root fingerprint")
                .hint(FIND_URL)
        })?;
        let request = ApprovalRequest {
            pin,
            role: Role::Client,
            id,
            machine: &certus_os::system::host_name(),
            key,
            former: former.map(|former| (&former.key, &former.leaf)),
            clock: &system_clock(),
        };
        let mut show = |progress| (self.show)(Progress::Approval(progress, key.public_key().hash()));
        await_approval(&target.managers, &request, &mut show).await.map_err(Diagnostic::from)
    }

    /// Returns the same key after an interruption, so that a code or a used token stays valid.
    fn pending_key(&self, current: Option<&Stored>) -> Result<PrivateKey, Diagnostic> {
        self.home
            .identity_dir()
            .pending_key(current.map(|stored| &stored.leaf.public_key))
            .map_err(Diagnostic::from)
    }

    /// Saves the identity that the manager at `address` has given this user.
    fn save(&self, address: &str, joined: &Joined, key: &PrivateKey) -> Result<(), Diagnostic> {
        let Joined { identity, chain, bundle, .. } = joined;
        let root = bundle.roots().first().map(|root| root.key_hash());
        let root =
            root.ok_or_else(|| Diagnostic::new(error_code::BAD_MESSAGE, "the manager sent no root"))?;
        self.home.keep(
            &NewCredentials { key, chain, bundle },
            KnownCluster::new(&identity.cluster, address.to_owned(), root),
        )
    }
}

const FIND_URL: &str = "an operator finds the URL in the output of `certus cluster status`";

fn is_expired(stored: &Stored) -> bool {
    stored.leaf.not_after < system_clock()()
}

fn default_id(former: Option<&Stored>) -> NodeId {
    former.map_or_else(home::operator_id, |former| former.identity.id.clone())
}

/// Returns the error for an identity that the cluster has issued, and that cannot be stored.
fn not_saved(why: Diagnostic) -> Diagnostic {
    why.after(
        "the cluster has enrolled you, but your identity could not be saved",
        "log in again, perhaps with a new token or id",
    )
}
