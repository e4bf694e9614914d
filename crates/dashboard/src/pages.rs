//! The pages that only read, one file each.

mod access;
mod audit;
mod certs;
pub(crate) mod connections;
pub(crate) mod explain;
mod managers;
mod nodes;
mod overview;
mod rules;
mod search;
mod timeline;
pub(crate) mod tokens;
mod waiting;
mod workloads;

use certus_pki::Diagnostic;

use crate::page::Page;
use crate::visit::Visit;

/// Returns the page at the path of `visit`, if there is one.
pub(crate) async fn show(visit: &Visit) -> Result<Option<Page>, Diagnostic> {
    let page = match visit.path.as_str() {
        "/" => overview::show(visit).await,
        "/map" => connections::show(visit).await,
        "/explain" => explain::show(visit).await,
        "/nodes" => nodes::list(visit).await,
        "/certs" => certs::list(visit).await,
        "/tokens" => tokens::tokens(visit).await,
        "/accounts" => tokens::accounts(visit).await,
        "/access" => access::list(visit).await,
        "/access-log" => access::log(visit).await,
        "/rules" => rules::list(visit).await,
        "/workloads" => workloads::list(visit).await,
        "/search" => search::show(visit).await,
        "/waiting" => waiting::list(visit).await,
        "/audit" => audit::list(visit).await,
        "/managers" | "/rotation" => managers::show(visit).await,
        path => match path.get(1..).and_then(|path| path.split_once('/')) {
            Some(("nodes", name)) => nodes::one(visit, name).await,
            Some(("certs", serial)) => certs::one(visit, serial).await,
            Some(("workloads", name)) => workloads::one(visit, name).await,
            _ => return Ok(None),
        },
    };
    page.map(Some)
}
