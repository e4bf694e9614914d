//! Decides the DNS names in the certificate of a Kubernetes Service, for `certus ca init-container`.

use certus_pki::{AltName, Diagnostic, Names};

/// The default cluster domain.
const USUAL_DOMAIN: &str = "cluster.local";

/// Returns the DNS names of a Service, `SERVICE.NAMESPACE.svc` first. A headless Service also gets wildcards
/// for its pods.
///
/// # Errors
/// A name is not a valid DNS name.
pub fn all(service: &str, namespace: &str, domain: &str, is_headless: bool) -> Result<Names, Diagnostic> {
    let in_cluster = format!("{service}.{namespace}.svc");
    let complete = format!("{in_cluster}.{domain}");
    let mut names =
        vec![in_cluster.clone(), service.to_owned(), format!("{service}.{namespace}"), complete.clone()];
    if is_headless {
        names.extend([format!("*.{in_cluster}"), format!("*.{complete}")]);
    }
    let names = names.iter().map(|name| AltName::dns(name)).collect::<Result<Vec<_>, _>>();
    Names::new(names?).map_err(Diagnostic::from)
}

/// Returns the cluster's domain from resolv.conf(5). Kubelet writes
/// `search shop.svc.DOMAIN svc.DOMAIN DOMAIN`, unless the pod's `dnsPolicy` selects the resolver of its node.
pub fn domain(resolver: &str) -> &str {
    let lines = resolver.lines().map(str::split_whitespace);
    // The last `search` line takes precedence.
    let searched =
        lines.filter_map(|mut words| (words.next() == Some("search")).then_some(words)).next_back();
    let domain = searched.into_iter().flatten().find_map(|word| word.strip_prefix("svc."));
    domain.map_or(USUAL_DOMAIN, |domain| domain.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domain_comes_from_the_search_list() {
        let of_kubelet = "search shop.svc.k8s.example svc.k8s.example k8s.example\nnameserver 10.96.0.10\n";
        assert_eq!(domain(of_kubelet), "k8s.example");
        assert_eq!(domain("search a.svc.x svc.x x\nsearch svc.y. y"), "y");
        for machine in ["", "nameserver 1.1.1.1", "search example.org\n# search svc.z"] {
            assert_eq!(domain(machine), "cluster.local", "{machine}");
        }
    }
}
