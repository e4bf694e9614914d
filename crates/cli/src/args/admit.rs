//! `certus admit …`, and its counterpart `certus block …`.

pub(super) mod block;

use std::path::PathBuf;

use certus_pki::{Lifetime, NodeId, UnixTime};
use certus_wire::v1;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};

use super::login::GrantWord;

/// The commands of `certus admit`.
#[derive(Subcommand)]
pub enum AdmitCommand {
    /// Add a join rule for the JWTs of an OIDC identity provider, or for Kubernetes pods
    Add(Box<AddRule>),
    /// List the join rules, and the nodes that joined through each
    #[command(after_help = "Examples:
  certus admit list
  certus admit list --json")]
    List,
    /// Remove a join rule, and log out its operators except yourself; its workers can no longer renew
    #[command(after_help = "Examples:
  certus admit remove deploy
  certus admit remove staff --revoke --dry-run")]
    Remove {
        /// Name of the join rule
        #[arg(value_name = "NAME")]
        name: NodeId,
        /// Also revoke its workers now. This also works if the rule was removed earlier
        #[arg(long)]
        revoke: bool,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        no_question: super::options::withdrawal::NoQuestion,
    },
    /// Show which join rule matches a JWT, or which claim differs. Exits with 3 if no rule matches
    #[command(after_help = "A manager checks the JWT as it would for a new node, but enrols nothing.

Examples:
  certus admit test token.jwt
  kubectl create token web --audience certus --bound-object-kind Pod --bound-object-name web-0 | certus admit test -")]
    Test {
        /// File with the JWT; `-` reads standard input
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
        /// Test as if the node gave this --rule
        #[arg(long, value_name = "NAME")]
        rule: Option<NodeId>,
        /// Test a join with this role [default: either]
        #[arg(long, value_name = "ROLE")]
        role: Option<RuleRole>,
    },
    /// Reactivate join rules that were suspended after a compromise
    #[command(
        after_help = "An attacker may have added any rule. Remove those that you do not recognise with `certus admit
remove --revoke`.

Examples:
  certus admit confirm --unchanged-since 2026-11-20T08:00:00Z --dry-run
      lists the rules that it would reactivate; rules suspended by another incident stay suspended
  certus admit confirm --unchanged-since 9d --incident ann
      for the earlier compromise of ann's key"
    )]
    Confirm {
        /// All rules that were last added or changed before this time; `3d` means three days ago
        #[arg(long, value_name = "TIME", value_parser = super::acme::time_or_age)]
        unchanged_since: UnixTime,
        #[command(flatten)]
        incidents: super::options::withdrawal::Incidents,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// `certus admit add`.
#[derive(Args, Clone)]
#[command(
    after_help = "All claims must match. A claim that is a list matches if it contains the value. Nested claims are
written with dots, or as a JSON pointer. The command needs the permission level admin.

Anyone can get a JWT from a public identity provider such as GitHub, so a rule for one needs a claim
that names an owner. For other providers, the command prints who could join. On a terminal, it asks
before it gives the permission level operate or admin.

Examples:
  certus admit add deploy --issuer https://token.actions.githubusercontent.com \\
      --claim repository_id=4711 --claim ref=refs/heads/main --grant operate --id 'ci-{run_id}-{sub}'
      jobs of GitHub Actions: certus login URL --oidc github
  certus admit add staff --issuer https://login.example.org --client-id certus \\
      --claim-any groups=ops,sre --redirect-uri http://localhost:8250/callback --grant operate
      operators: certus login URL --sso
  certus admit add people --issuer https://login.example.org --client-id certus \\
      --claim hd=example.org --group dba:groups=db-admins --group sre:groups=ops
      people who only use `certus connect`
  certus admit add machines --issuer https://accounts.google.com \\
      --claim google.compute_engine.project_id=shop --id 'vm-{google.compute_engine.instance_name}'
      workers: certus worker start --manager URL --oidc gcp
  certus admit add web --issuer https://sts.windows.net/TENANT/ --audience api://certus \\
      --claim oid=PRINCIPAL --shared
      all machines of a scale set
  certus admit add shop --service-account 'shop/*'
      all pods of a namespace"
)]
#[command(group(clap::ArgGroup::new("origin").args(["issuer", "service_account"]).required(true)))]
pub struct AddRule {
    /// A name for the rule
    #[arg(value_name = "NAME")]
    pub name: NodeId,
    /// URL of the identity provider, exactly as in the `iss` claim
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// Service account of pods in the managers' Kubernetes cluster: NAMESPACE/NAME, or NAMESPACE/*
    #[arg(long, value_name = "NS/NAME", conflicts_with_all = ["claim", "claim_any", "shared", "role", "grant", "group", "id", "audience", "client_id", "issuer_roots", "keys"])]
    pub service_account: Option<String>,
    /// Kubernetes Service whose DNS names these pods get as SANs; may be repeated [default: the Service with the
    /// account's name]
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "issuer")]
    pub service: Vec<String>,
    /// Enrol and renew these pods only if Kubernetes confirms their JWT by TokenReview
    #[arg(long, conflicts_with = "issuer")]
    pub require_review: bool,
    /// A claim that must match; the value may end in *; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = claim)]
    pub claim: Vec<(String, String)>,
    /// A claim that must match one of these values; `\,` is a comma in a value; may be repeated
    #[arg(long, value_name = "NAME=VALUE,VALUE", value_parser = claim)]
    pub claim_any: Vec<(String, String)>,
    /// Role of the nodes [default: client with --grant, --group or --client-id, else worker]
    #[arg(long, value_name = "ROLE")]
    pub role: Option<RuleRole>,
    /// Permission level of clients [default: none with --group, else read]
    #[arg(long, value_name = "GRANT")]
    pub grant: Option<GrantWord>,
    /// Give clients this group if the claim matches, or without a claim to all of them; may be repeated
    #[arg(long, value_name = "NAME:CLAIM=VALUE", value_parser = group)]
    pub group: Vec<v1::GroupMapping>,
    /// With --replace: take this group out of the rule, and log out its members; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "replace")]
    pub remove_group: Vec<certus_pki::GroupName>,
    /// Id of the nodes, with claims in braces [default: {email} for people, NAME with --shared, else NAME-{sub}]
    #[arg(long, value_name = "PATTERN")]
    pub id: Option<String>,
    /// Allow many nodes with the same subject, or even the same JWT, as in a scale set. Each node's id is --id,
    /// `_`, its host name and a tag
    #[arg(long, conflicts_with = "client_id")]
    pub shared: bool,
    /// DNS SAN of a worker; claims in braces may precede its domain; may be repeated
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    pub san: Vec<String>,
    /// Make each worker a member of this service; it may have claims in braces, as `{account}` for pods; may be
    /// repeated
    #[arg(long, value_name = "SERVICE", value_delimiter = ',', conflicts_with = "client_id", value_parser = service_pattern)]
    pub member_of: Vec<String>,
    /// Lifetime of each certificate; it does not limit access, because nodes renew with a fresh JWT [default: 24h
    /// for workers, 12h for people, 1h for other clients]
    #[arg(long, value_name = "TIME", alias = "ttl")]
    pub lifetime: Option<Lifetime>,
    /// Value that the claim `aud` must have [default: spiffe://CLUSTER]
    #[arg(long, value_name = "AUDIENCE", conflicts_with = "client_id", value_parser = NonEmptyStringValueParser::new())]
    pub audience: Option<String>,
    /// Let people log in with `certus login --sso`: the id of a public OAuth client at the identity provider
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub client_id: Option<String>,
    /// Client secret, which Google requires even of a public client. Anyone who can reach a manager can read it
    #[arg(long, value_name = "TEXT", requires = "client_id")]
    pub public_client_secret: Option<String>,
    /// Scopes to request besides `openid` [default: email, profile and groups, if the provider supports them]
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', requires = "client_id")]
    pub scope: Vec<String>,
    /// Claim with a person's e-mail address. Each login must have it, so that a block of the address finds her; may be
    /// repeated [default: email]
    #[arg(long, value_name = "CLAIM", value_delimiter = ',', requires = "client_id", value_parser = ["email", "preferred_username", "upn", "none"])]
    pub address_claim: Vec<String>,
    /// Has no effect; scripts for 0.1.0 give it
    #[arg(long, hide = true)]
    pub all_user_names: bool,
    /// Redirect URI of a login, on loopback. Without a port, any free port is used; if repeated, the first free URI
    /// [default: `http://127.0.0.1/callback`]
    #[arg(long, value_name = "URI", requires = "client_id")]
    pub redirect_uri: Vec<String>,
    /// File with the roots that verify the identity provider's server [default: the system's]
    #[arg(long, value_name = "FILE")]
    pub issuer_roots: Option<PathBuf>,
    /// File with the identity provider's JWK set, for managers that cannot reach the provider
    #[arg(long, value_name = "FILE")]
    pub keys: Option<PathBuf>,
    /// Longest accepted lifetime of a JWT [default: 25h]
    #[arg(long, value_name = "TIME")]
    pub max_token_lifetime: Option<Lifetime>,
    /// Replace the rule with this name, keeping the claims, id, groups, SANs and limits that you do not give. A lower
    /// permission level applies at once. If you narrow the claims or a group, the people concerned must log in again
    #[arg(long)]
    pub replace: bool,
    /// With --replace: keep nothing of the previous rule
    #[arg(long, requires = "replace")]
    pub reset: bool,
    /// Do not ask for confirmation, even if the rule seems to let anyone join
    #[arg(long)]
    pub force: bool,
}

/// The roles that a rule can give.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RuleRole {
    /// A node that proxies services
    Worker,
    /// A person or an application that operates the cluster
    Client,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

fn group(text: &str) -> Result<v1::GroupMapping, String> {
    let (name, condition) =
        text.split_once(':').map_or((text, None), |(name, condition)| (name, Some(condition)));
    let (claim, value) = match condition.map(|condition| condition.split_once('=')) {
        None if !name.contains('=') => certus_client::view::join_rule::EVERYBODY,
        Some(Some(condition)) if name != "group" || !condition.0.contains(':') => condition,
        _ => return Err("expected NAME:CLAIM=VALUE, such as dba:groups=db-admins".to_owned()),
    };
    let name = name.parse::<certus_pki::GroupName>().map_err(|error| error.to_string())?.to_string();
    Ok(v1::GroupMapping { name, claim: claim.to_owned(), value: value.to_owned() })
}

/// Returns the pattern of the DNS name that the members of a service have.
fn service_pattern(text: &str) -> Result<String, certus_pki::LabelError> {
    let example: Vec<&str> = text.split(['{', '}']).step_by(2).collect();
    example.join("claim").parse::<certus_pki::ServiceName>()?;
    Ok(format!("{text}{}", certus_pki::ServiceName::DOMAIN))
}
