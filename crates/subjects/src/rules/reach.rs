//! Refuses a join rule that would let anybody enrol.
//!
//! Runs before the proposal: the list of public issuers may grow, and replicas must decide alike (I2).

use certus_pki::{Diagnostic, error_code};

use super::{AdmissionRule, Condition};

/// The set of subjects that the conditions of a rule accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The subjects of named owners at a public issuer, or the pods of the managers' own Kubernetes.
    Owners,
    /// Only an admin can tell: the identity provider may sign such JWTs for outsiders too.
    Unknown,
}

/// A multi-tenant OIDC issuer.
struct PublicIssuer {
    /// The issuer's URLs, without the scheme.
    urls: &'static [&'static str],
    /// The claims that name an owner.
    owners: &'static [&'static str],
    /// The prefixes of `sub` that are followed by an owner's name.
    subjects: &'static [&'static str],
}

impl PublicIssuer {
    fn names_owner(&self, claim: &str, value: &str) -> bool {
        // `acme*` would also match the owner `acme-evil`, and `acme/*` does not.
        let is_whole = |name: &str, ends: &[char]| !name.ends_with('*') || name.contains(ends);
        let mut in_subject = self.subjects.iter().filter_map(|start| value.strip_prefix(start));
        claim == "sub" && in_subject.any(|name| is_whole(name, &['/', ':', '@']))
            || self.owners.contains(&claim) && is_whole(value, if claim == "email" { &[] } else { &['/'] })
    }
}

const PUBLIC_ISSUERS: [PublicIssuer; 10] = [
    PublicIssuer {
        urls: &["token.actions.githubusercontent.com", "codeberg.org/api/actions"],
        // Not `job_workflow_ref`: anybody can call a public workflow.
        owners: &[
            "repository_id",
            "repository_owner_id",
            "enterprise_id",
            "repository",
            "repository_owner",
            "enterprise",
            "workflow_ref",
        ],
        // Each owner chooses the form of `sub`.
        subjects: &[
            "repo:",
            "repository:",
            "repository_id:",
            "repository_owner:",
            "repository_owner_id:",
            "enterprise:",
            "enterprise_id:",
            "workflow_ref:",
        ],
    },
    PublicIssuer {
        urls: &["gitlab.com"],
        owners: &[
            "project_id",
            "namespace_id",
            "project_path",
            "namespace_path",
            "job_project_id",
            "job_namespace_id",
            "groups",
            "groups_direct",
            "https://gitlab.org/claims/groups/owner",
            "https://gitlab.org/claims/groups/maintainer",
            "https://gitlab.org/claims/groups/developer",
            "user_id",
            "email",
            "sub",
        ],
        subjects: &["project_path:", "project_id:"],
    },
    PublicIssuer {
        urls: &["accounts.google.com"],
        owners: &[
            "google.compute_engine.project_id",
            "google.compute_engine.project_number",
            "hd",
            "email",
            "sub",
        ],
        subjects: &[],
    },
    PublicIssuer {
        // Personal accounts of Microsoft and Apple.
        urls: &["login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0", "appleid.apple.com"],
        owners: &["sub", "oid", "email"],
        subjects: &[],
    },
    PublicIssuer {
        urls: &["app.terraform.io", "app.eu.terraform.io"],
        owners: &[
            "terraform_organization_id",
            "terraform_organization_name",
            "terraform_project_id",
            "terraform_workspace_id",
            "terraform_full_workspace",
        ],
        subjects: &["organization:"],
    },
    PublicIssuer {
        urls: &["agent.buildkite.com"],
        owners: &["organization_id", "organization_slug", "pipeline_id"],
        subjects: &["organization:"],
    },
    PublicIssuer {
        urls: &["oidc.vercel.com"],
        owners: &["owner_id", "owner", "project_id"],
        subjects: &["owner:"],
    },
    PublicIssuer {
        urls: &["oidc.codefresh.io"],
        owners: &["account_id", "account_name", "pipeline_id"],
        subjects: &["account:"],
    },
    PublicIssuer {
        urls: &["login.app.env0.com"],
        owners: &["organizationId", "projectId", "sub"],
        subjects: &[],
    },
    PublicIssuer {
        urls: &["oidc.deno.com"],
        owners: &["org_id", "org_slug", "app_id", "sub"],
        subjects: &[],
    },
];

/// The claims that do not distinguish the subjects of an issuer.
const COMMON_CLAIMS: [&str; 8] = ["iss", "aud", "azp", "exp", "iat", "nbf", "typ", "email_verified"];

/// Returns whom a rule accepts. Refuses a rule that accepts everybody who gets a JWT from its identity provider.
pub fn check_reach(rule: &AdmissionRule) -> Result<Reach, Diagnostic> {
    let url = rule.issuer.as_str().to_ascii_lowercase();
    let url = url.trim_start_matches("https://").trim_end_matches('/');
    let public = PUBLIC_ISSUERS.iter().find(|public| public.urls.contains(&url));
    let narrows = |Condition { claim, values }: &Condition| {
        let claim =
            claim.strip_prefix('/').map_or_else(|| claim.clone(), |pointer| pointer.replace('/', "."));
        values.iter().all(|value| match public {
            Some(public) => public.names_owner(&claim, value),
            None => !COMMON_CLAIMS.contains(&claim.as_str()) && value != "*",
        })
    };
    if rule.claims.iter().any(narrows) {
        return Ok(if public.is_some() || rule.is_for_pods() { Reach::Owners } else { Reach::Unknown });
    }
    let why = Diagnostic::new(
        error_code::USAGE,
        "this rule would let anybody join who gets a JWT from its identity provider",
    );
    Err(match public {
        Some(PublicIssuer { owners, .. }) => why
            .fact("issuer", "issues JWTs to the public")
            .fact("expected", format!("the full name of an owner in one of the claims {}", owners.join(", ")))
            .hint("add such a --claim. If another claim of the rule names an owner, add --force"),
        None => why.hint("add a claim that only your own machines or people have, such as --claim groups=ops. If everybody at that provider may join, add --force"),
    })
}

#[cfg(test)]
mod tests {
    use crate::rules::tests::rule;
    use crate::rules::{AdmissionRule, Reach, check_reach};

    #[test]
    fn whom_a_rule_admits() {
        const GITHUB: &str = "https://token.actions.githubusercontent.com";
        const OWN: &str = "https://login.example.org";
        let (owners, unknown, everybody) = (Some(Reach::Owners), Some(Reach::Unknown), None);
        for (issuer, claim, values, expected) in [
            (GITHUB, "repository_id", "4711", owners),
            (GITHUB, "repository_id", "4711|815", owners),
            (GITHUB, "sub", "repo:acme/*", owners),
            (GITHUB, "sub", "repo:acme@17/*", owners),
            (GITHUB, "ref", "refs/heads/main", everybody),
            (GITHUB, "repository_id", "4*", everybody),
            (GITHUB, "repository_id", "4711|8*", everybody),
            (GITHUB, "repository", "*", everybody),
            (GITHUB, "sub", "repo:*", everybody),
            (GITHUB, "sub", "repo:acme*", everybody),
            (GITHUB, "sub", "environment:production", everybody),
            (GITHUB, "job_workflow_ref", "acme/ci/*", everybody),
            ("https://GitLab.com/", "ref_protected", "true", everybody),
            ("https://gitlab.com", "groups_direct", "acme/ops", owners),
            ("https://gitlab.com", "sub", "project_path:*", everybody),
            ("https://accounts.google.com", "/google/compute_engine/project_id", "shop", owners),
            ("accounts.google.com", "email", "a/*", everybody),
            ("https://app.eu.terraform.io", "terraform_run_phase", "apply", everybody),
            ("https://app.terraform.io", "sub", "organization:acme:*", owners),
            ("https://oidc.vercel.com", "environment", "production", everybody),
            ("https://oidc.vercel.com/acme", "environment", "production", unknown),
            (OWN, "groups", "ops", unknown),
            (OWN, "groups", "ops|*", everybody),
            (OWN, "aud", "spiffe://prod", everybody),
            ("kubernetes", "namespace", "shop", owners),
        ] {
            let rule = AdmissionRule { issuer: issuer.into(), ..rule(&[(claim, values)], "a") };
            assert_eq!(check_reach(&rule).ok(), expected, "{issuer} {claim}={values}");
        }
    }
}
