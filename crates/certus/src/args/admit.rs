//! `certus admit …`, and its counterpart `certus block …`.

pub(super) mod block;

use std::path::PathBuf;

use certus_pki::{Lifetime, NodeId, UnixTime};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};

use super::login::GrantWord;

/// The commands of `certus admit`.
#[derive(Subcommand)]
pub(crate) enum AdmitCommand {
    /// Add a rule that admits the tokens of an OpenID Connect issuer, or pods
    Add(Box<AddRule>),
    /// List the rules, and the nodes that each has admitted
    #[command(after_help = "Examples:
  certus admit list
  certus admit list --json")]
    List,
    /// Remove a rule, and log out its operators except yourself; its workers can no longer renew
    #[command(after_help = "Examples:
  certus admit remove deploy
  certus admit remove staff --revoke --dry-run")]
    Remove {
        /// The rule
        #[arg(value_name = "NAME")]
        name: NodeId,
        /// Also revoke its workers now. Works after the removal too
        #[arg(long)]
        revoke: bool,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        no_question: super::options::withdrawal::NoQuestion,
    },
    /// Say which rule admits a token, or which claim differs. Exits with 3 if none does
    #[command(after_help = "The token goes to a manager, which decides as for a new node, and admits nobody.

Examples:
  certus admit test token.jwt
  kubectl create token web --audience certus --bound-object-kind Pod --bound-object-name web-0 | certus admit test -")]
    Test {
        /// File with the token; `-` reads standard input
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
        /// The rule that the node would name
        #[arg(long, value_name = "NAME")]
        rule: Option<NodeId>,
        /// The role that it would join in [default: either]
        #[arg(long, value_name = "ROLE")]
        role: Option<RuleRole>,
    },
    /// Let rules admit again that were suspended after a compromise
    #[command(
        after_help = "An intruder may have added any rule. `certus admit remove --revoke` removes those that are not yours.

Examples:
  certus admit confirm --unchanged-since 2026-11-20T08:00:00Z --dry-run
      lists the rules that would admit again; those that another incident has suspended stay so
  certus admit confirm --unchanged-since 9d --incident ann
      for the earlier theft of ann's key"
    )]
    Confirm {
        /// All rules that were neither added nor changed at this time or later; `3d` means three days ago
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
written with dots, or as a JSON pointer. Needs the grant admin.

A rule for a public issuer, such as GitHub, needs a claim that names an owner. For other issuers the
command says whom the rule admits; on a terminal it asks before it gives operate or admin.

Examples:
  certus admit add deploy --issuer https://token.actions.githubusercontent.com \\
      --claim repository_id=4711 --claim ref=refs/heads/main --grant operate --id 'ci-{run_id}-{sub}'
      jobs of GitHub Actions: certus login URL --oidc github
  certus admit add staff --issuer https://login.example.org --client-id certus \\
      --claim-any groups=ops,sre --redirect-uri http://localhost:8250/callback --grant operate
      people: certus login URL --sso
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
pub(crate) struct AddRule {
    /// A name for the rule
    #[arg(value_name = "NAME")]
    pub(crate) name: NodeId,
    /// The issuer, exactly as in the claim `iss`
    #[arg(long, value_name = "URL")]
    pub(crate) issuer: Option<String>,
    /// Pods of the managers' Kubernetes: NAMESPACE/NAME, or NAMESPACE/*
    #[arg(long, value_name = "NS/NAME", conflicts_with_all = ["claim", "claim_any", "shared", "role", "grant", "id", "audience", "client_id", "issuer_roots", "keys"])]
    pub(crate) service_account: Option<String>,
    /// Service of these pods, whose names they get; may be repeated [default: the one named as the account]
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "issuer")]
    pub(crate) service: Vec<String>,
    /// Admit and renew these pods only if Kubernetes confirms the token by TokenReview
    #[arg(long, conflicts_with = "issuer")]
    pub(crate) require_review: bool,
    /// A claim that must match; the value may end in *; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = claim)]
    pub(crate) claim: Vec<(String, String)>,
    /// A claim that must match one of these values; `\,` is a comma in a value; may be repeated
    #[arg(long, value_name = "NAME=VALUE,VALUE", value_parser = claim)]
    pub(crate) claim_any: Vec<(String, String)>,
    /// Role of the nodes [default: client with --grant or --client-id, else worker]
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Option<RuleRole>,
    /// What a client may do [default: read]
    #[arg(long, value_name = "GRANT")]
    pub(crate) grant: Option<GrantWord>,
    /// Id of the nodes, with claims in braces [default: {email} for people, NAME with --shared, else NAME-{sub}]
    #[arg(long, value_name = "PATTERN")]
    pub(crate) id: Option<String>,
    /// Many nodes have the same subject and perhaps the same token, as in a scale set. Each gets the id, `_`, its host name and a tag
    #[arg(long, conflicts_with = "client_id")]
    pub(crate) shared: bool,
    /// DNS name of a worker, with claims in braces before its domain; may be repeated
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    pub(crate) san: Vec<String>,
    /// Lifetime of the certificates [default: 24h for workers, 12h for people, 1h for other clients]
    #[arg(long, value_name = "TIME", alias = "ttl")]
    pub(crate) lifetime: Option<Lifetime>,
    /// Value that the claim `aud` must have [default: spiffe://CLUSTER]
    #[arg(long, value_name = "AUDIENCE", conflicts_with = "client_id", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) audience: Option<String>,
    /// Let people log in with `certus login --sso`: the id of a public client at the issuer
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) client_id: Option<String>,
    /// The secret that Google gives even to such a client. Everybody who reaches a manager can read it
    #[arg(long, value_name = "TEXT", requires = "client_id")]
    pub(crate) public_client_secret: Option<String>,
    /// Scopes of a login beside `openid` [default: email, profile and groups, if the issuer has them]
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', requires = "client_id")]
    pub(crate) scope: Vec<String>,
    /// State that no other client or scope gets a user name that these logins lack. Blocks of addresses rely on it
    #[arg(long, requires = "client_id", conflicts_with = "keys")]
    pub(crate) all_user_names: bool,
    /// Redirect URI of a login, on loopback. Without a port, any free one; if repeated, the first that is free [default: `http://127.0.0.1/callback`]
    #[arg(long, value_name = "URI", requires = "client_id")]
    pub(crate) redirect_uri: Vec<String>,
    /// File with the roots of the issuer's server [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub(crate) issuer_roots: Option<PathBuf>,
    /// File with the issuer's JWK set, for managers that cannot reach it
    #[arg(long, value_name = "FILE")]
    pub(crate) keys: Option<PathBuf>,
    /// Longest lifetime of a token [default: 25h]
    #[arg(long, value_name = "TIME")]
    pub(crate) max_token_lifetime: Option<Lifetime>,
    /// Replace the rule with this name. It keeps the claims, id, names and limits that you do not give. A lower grant holds at
    /// once. With narrower claims or names, its operators must log in again
    #[arg(long)]
    pub(crate) replace: bool,
    /// With --replace: keep nothing of the former rule
    #[arg(long, requires = "replace")]
    pub(crate) reset: bool,
    /// Add the rule without a question, even if it seems to admit everybody
    #[arg(long)]
    pub(crate) force: bool,
}

/// The roles that a rule can give.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RuleRole {
    /// A node that proxies services
    Worker,
    /// A person or a program that operates the cluster
    Client,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}
