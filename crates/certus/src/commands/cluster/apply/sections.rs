//! The sections `admit`, `workloads` and `settings` of a cluster's file. Their keys are the options of commands, so
//! the same parser checks them, and the schema follows from it.

use std::path::Path;

use certus_cli::args::{AddRule, SetPolicy};
use certus_cli::files::read_text_file;
use certus_cli::output::terminal::Terminal;
use certus_client::operator::ManagerClient;
use certus_client::view::join_rule;
use certus_config::cluster_file::{self, ClusterFile, Entry};
use certus_config::{Doc, spelling};
use certus_pki::{ClusterName, Diagnostic, Lifetime, error_code};
use certus_server::api::reach_of;
use certus_wire::access::rule_to_wire;
use certus_wire::v1;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Args, Command};
use serde_json::{Value, json};

use crate::commands::cluster::policy;
use crate::commands::{admit, workload};

/// The options that are no keys. A file has whole rules, and the URL of a webhook is a secret.
const LEFT_OUT: [&str; 7] =
    ["all_user_names", "remove_group", "replace", "reset", "notify_file", "notify_format", "no_notify"];

/// Converts the file at `path` for the managers.
pub(super) fn to_wire(
    file: &ClusterFile,
    path: &Path,
    cluster: &ClusterName,
) -> Result<v1::FilePart, Diagnostic> {
    let admit = file.admit.iter().flatten().map(|(name, keys)| join_rule(name, keys, path, cluster));
    let workloads = file.workloads.iter().flatten().map(|entry| {
        workload::request(cluster, &entry.key, &entry.values)
            .map_err(|why| at(entry, Diagnostic { hint: None, ..why }))
    });
    let settings = file.settings.as_ref().map(|keys| options::<SetPolicy>(None, keys)).transpose()?;
    Ok(v1::FilePart {
        access: file.access.iter().flat_map(|rules| rules.iter()).map(rule_to_wire).collect(),
        admit: admit.collect::<Result<_, _>>()?,
        workloads: workloads.collect::<Result<_, _>>()?,
        settings: settings.as_ref().map(policy::request),
        has_access: file.access.is_some(),
        has_admit: file.admit.is_some(),
        has_workloads: file.workloads.is_some(),
        ..Default::default()
    })
}

fn join_rule(
    name: &Entry,
    keys: &[Entry],
    path: &Path,
    cluster: &ClusterName,
) -> Result<v1::SetRuleRequest, Diagnostic> {
    let args: AddRule = options(Some(name), keys)?;
    let read = |value: &Path| match value.to_string_lossy() {
        text if text.trim_start().starts_with('{') || text.contains("-----BEGIN") => Ok(text.into_owned()),
        _ => Ok(read_text_file(&path.parent().unwrap_or(path).join(value))?.to_string()),
    };
    let force = args.force;
    let rule = admit::add::rule_of(args, read).map_err(|why| at(name, why))?;
    // Only a rule that changes needs `force`, so the managers check that.
    let request = v1::SetRuleRequest { rule: Some(rule), replace: true, force: true };
    reach_of(&request, cluster).map_err(|why| at(name, why))?;
    Ok(v1::SetRuleRequest { force, ..request })
}

fn command<T: Args>() -> Command {
    let mut command = T::augment_args(Command::default().no_binary_name(true).disable_help_flag(true));
    command.build();
    command
}

fn keys(command: &Command) -> impl Iterator<Item = &Arg> {
    command
        .get_arguments()
        .filter(|arg| arg.get_long().is_some() && !LEFT_OUT.contains(&arg.get_id().as_str()))
}

/// Parses `entries` as the options of a command, whose argument is `name`.
fn options<T: Args>(name: Option<&Entry>, entries: &[Entry]) -> Result<T, Diagnostic> {
    let (command, mut words) = (command::<T>(), Vec::new());
    let invalid =
        |entry: &Entry, message: String| at(entry, Diagnostic::new(error_code::CONFIGURATION, message));
    for entry in entries {
        let Some(arg) = keys(&command).find(|arg| arg.get_id() == entry.key.as_str()) else {
            let known = Vec::from_iter(keys(&command).map(|arg| arg.get_id().as_str()));
            let key = certus_pki::escape::shorten(&entry.key, 40);
            let why = invalid(entry, format!("unknown key `{key}`: expected one of {}", known.join(", ")));
            return Err(spelling::nearest(&entry.key, known)
                .into_iter()
                .fold(why, |why, key| why.fact("meant", key)));
        };
        let long = arg.get_long().unwrap_or_default();
        let is_list = matches!(arg.get_action(), ArgAction::Append);
        if (entry.values.len() > 1 && !is_list) || (entry.is_map && !long.starts_with("claim")) {
            return Err(invalid(
                entry,
                format!("{}: {} is expected here", entry.key, if is_list { "a list" } else { "one value" }),
            ));
        }
        for value in &entry.values {
            match (arg.get_action(), value.to_lowercase().as_str()) {
                (ArgAction::SetTrue, "true") => words.push(format!("--{long}")),
                (ArgAction::SetTrue, "false") => {}
                (ArgAction::SetTrue, _) => {
                    return Err(invalid(entry, format!("{}: expected true or false", entry.key)));
                }
                // In a map, each value is whole, so its commas separate nothing.
                _ if entry.is_map && long == "claim-any" => {
                    words.push(format!("--{long}={}", value.replace(',', "\\,")))
                }
                _ => words.push(format!("--{long}={value}")),
            }
        }
    }
    words.extend(name.into_iter().flat_map(|name| ["--".to_owned(), name.key.clone()]));
    let parsed =
        command.clone().try_get_matches_from(words).and_then(|matches| T::from_arg_matches(&matches));
    parsed.map_err(|error| {
        let is_meant = |entry: &&Entry| {
            let arg = keys(&command).find(|arg| arg.get_id() == entry.key.as_str());
            arg.is_some_and(|arg| {
                error.get(ContextKind::InvalidArg) == Some(&ContextValue::String(arg.to_string()))
            })
        };
        let Some(entry) = entries.iter().find(is_meant).or(name) else {
            return Diagnostic::new(error_code::CONFIGURATION, error.kind().to_string());
        };
        if entry.is_substituted && error.kind() != ErrorKind::ArgumentConflict {
            return invalid(
                entry,
                format!("{}: the value of the environment variable is not valid here", entry.key),
            );
        }
        let text = error.to_string();
        let first = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        let text = Vec::from_iter(first.split_whitespace()).join(" ");
        let text =
            keys(&command).fold(text, |text, arg| text.replace(&arg.to_string(), arg.get_id().as_str()));
        invalid(entry, text.replace("argument", "key"))
    })
}

fn at(entry: &Entry, mut why: Diagnostic) -> Diagnostic {
    why.facts.insert(0, ("file".to_owned(), entry.place.clone()));
    Diagnostic { code: error_code::CONFIGURATION, ..why }
}

/// Returns the three sections as the cluster has them. Notes the rules that an attacker may have made.
pub(super) async fn export(
    managers: &ManagerClient,
    terminal: Terminal,
) -> Result<Vec<(&'static str, Doc)>, Diagnostic> {
    let (rules, workload_rules, status) =
        tokio::try_join!(managers.rules(), managers.workload_rules(""), managers.status())?;
    let mut admit = Vec::new();
    // The other rules are in the options of a manager.
    for rule in rules.iter().filter(|rule| !rule.by.is_empty()) {
        let value = |(key, values): join_rule::Key| match &values[..] {
            [flag] if flag == "true" => (key, Doc::Flag(true)),
            [value] => (key, Doc::text(value)),
            _ => (key, Doc::List(values.iter().map(Doc::text).collect())),
        };
        let mut keys = Vec::from_iter(join_rule::options(rule, managers.cluster()).into_iter().map(value));
        let request = v1::SetRuleRequest { rule: Some(rule.clone()), ..Default::default() };
        keys.extend(reach_of(&request, managers.cluster()).is_err().then_some(("force", Doc::Flag(true))));
        admit.push((rule.name.clone(), Doc::Map(keys)));
    }
    let patterns = |rules: &[v1::WorkloadRule]| {
        let mut patterns = Vec::from_iter(rules.iter().map(|rule| &rule.nodes));
        patterns.sort();
        (rules[0].workload.clone(), Doc::List(patterns.into_iter().map(Doc::text).collect()))
    };
    let mut workloads =
        Vec::from_iter(workload_rules.chunk_by(|first, next| first.workload == next.workload).map(patterns));
    [&mut admit, &mut workloads]
        .into_iter()
        .for_each(|named| named.sort_by(|first, second| first.0.cmp(&second.0)));
    if rules.iter().any(|rule| rule.suspended_at.is_some())
        || workload_rules.iter().any(|rule| rule.suspended_at.is_some())
    {
        terminal.note("the file has suspended rules, which an attacker may have made: see `certus admit list` and `certus workload list`");
    }
    Ok(vec![
        ("admit", Doc::Named(admit)),
        ("workloads", Doc::Named(workloads)),
        ("settings", settings(status)),
    ])
}

fn settings(status: v1::ClusterStatus) -> Doc {
    let (settings, policy) = (status.settings.unwrap_or_default(), status.policy.unwrap_or_default());
    let time = |secs: u32| if secs == 0 { Doc::text("never") } else { Doc::text(Lifetime::from_secs(secs)) };
    let mut keys = vec![
        ("leaf_lifetime", time(settings.leaf_lifetime_secs)),
        ("operator_lifetime", time(settings.operator_lifetime_secs)),
        ("issuer_lifetime", time(settings.issuer_lifetime_secs)),
        ("key_type", Doc::text(&settings.key_type)),
        ("node_subject", Doc::text(policy::node_subject(&settings))),
        ("recover_within", time(policy.recover_within_secs)),
        (
            "forget_after",
            policy.forget_after_secs.map_or(time(0), |secs| Doc::text(Lifetime::from_secs(secs))),
        ),
        ("archive_after", time(policy.archive_after_secs.unwrap_or(0))),
        ("url", Doc::text(policy.public_url.unwrap_or_default())),
    ];
    // No option asks for the mixed subjects of an upgraded cluster.
    keys.retain(|(_, value)| *value != Doc::text("mixed"));
    Doc::Map(keys)
}

/// Returns the JSON Schema of the whole file.
pub(super) fn schema() -> Value {
    let object = |command: Command| {
        let key = |arg: &Arg| {
            let mut key = match arg.get_action() {
                ArgAction::SetTrue => json!({ "type": "boolean" }),
                ArgAction::Append if arg.get_id().as_str().starts_with("claim") => {
                    json!({ "type": ["object", "array", "string"] })
                }
                ArgAction::Append => json!({ "type": ["array", "string"] }),
                _ if arg.get_possible_values().is_empty() => json!({ "type": ["string", "number"] }),
                _ => {
                    json!({ "enum": Vec::from_iter(arg.get_possible_values().iter().map(|value| value.get_name())) })
                }
            };
            key["description"] = arg.get_help().map(ToString::to_string).into();
            (arg.get_id().to_string(), key)
        };
        json!({ "type": "object", "additionalProperties": false, "properties": Value::from_iter(keys(&command).map(key)) })
    };
    cluster_file::schema(&object(command::<AddRule>()), &object(command::<SetPolicy>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(text: &str) -> Result<v1::FilePart, Diagnostic> {
        let (path, lookup) = (Path::new("cluster.yaml"), |_: &str| Some("secret".to_owned()));
        to_wire(&cluster_file::parse(text, path, &lookup)?, path, &"prod".parse().unwrap())
    }

    #[test]
    fn the_options_of_a_rule_give_that_rule() {
        const ISSUER: &str = "issuer: 'https://login.example.org'";
        for keys in [
            format!(
                "{ISSUER}, claim: [a=1, a=2, 'b=x,y'], claim_any: {{g: ['cn=a,dc=b', c]}}, grant: admin, lifetime: 2h"
            ),
            format!(
                "{ISSUER}, claim: {{a: 1.10}}, shared: true, san: a.internal, member_of: [db, '{{team}}'], audience: own"
            ),
            format!(
                "{ISSUER}, client_id: 0123, public_client_secret: s, scope: [email], address_claim: upn, group: [all, 'dba:g=cn=a,dc=b'], redirect_uri: 'http://localhost:1/a'"
            ),
            "service_account: shop/*, require_review: true, san: shop.example.org, max_token_lifetime: 1h"
                .to_owned(),
            "service_account: shop/web, service: [front, back], member_of: shop".to_owned(),
        ] {
            let rule = |text: &str| converted(text).unwrap().admit.remove(0).rule.unwrap();
            let given = rule(&format!("admit: {{one: {{{keys}}}}}"));
            let mut listed = v1::AdmissionRule { has_own_lifetime: given.lifetime_secs > 0, ..given.clone() };
            if listed.token_lifetime_max_secs == 0 {
                listed.token_lifetime_max_secs = certus_pki::defaults::RULE_TOKEN_LIFETIME_MAX.secs();
            }
            let options = serde_json::Map::from_iter(
                join_rule::options(&listed, &"prod".parse().unwrap())
                    .into_iter()
                    .map(|(key, values)| (key.to_owned(), values.into())),
            );
            assert_eq!(rule(&json!({ "admit": { "one": options } }).to_string()), given, "{keys}");
        }
    }

    #[test]
    fn a_bad_key_is_refused_with_its_line() {
        let rule = |key: &str| format!("admit:\n  ci:\n    issuer: https://login.example.org\n    {key}");
        for (text, expected) in [
            (rule("claims: a=1"), &["line 4", "unknown key `claims`", "meant"][..]),
            (rule("replace: true"), &["line 4", "unknown key"]),
            (rule("lifetime: soon"), &["line 4", "invalid value 'soon' for 'lifetime'"]),
            (rule("grant: root"), &["line 4", "'grant'", "read, operate, admin"]),
            (rule("grant: [read, admin]"), &["line 4", "one value"]),
            (rule("shared: maybe"), &["line 4", "true or false"]),
            (rule("lifetime: ${TIME}"), &["line 4", "environment variable"]),
            (rule("service_account: a/b"), &["line 3", "cannot be used with"]),
            (rule("keys: absent.json"), &["line 2", "absent.json"]),
            ("admit:\n  ci: {claim: a=1}".to_owned(), &["line 2", "issuer|service_account"]),
            ("workloads:\n  db: ['*db']".to_owned(), &["line 2", "pattern of workers"]),
            ("settings:\n  leaf-lifetime: 7d".to_owned(), &["line 2", "meant", "leaf_lifetime"]),
            ("settings:\n  notify_file: hook".to_owned(), &["line 2", "unknown key"]),
        ] {
            let why = format!("{:?}", converted(&text).unwrap_err());
            assert!(
                expected.iter().all(|part| why.contains(part)) && !why.contains("'secret'"),
                "{text}: {why}"
            );
        }
    }
}
