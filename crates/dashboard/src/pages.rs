//! The pages that only read, one file each.

mod audit;
mod certs;
pub(crate) mod connections;
pub(crate) mod explain;
mod managers;
mod nodes;
mod overview;
pub(crate) mod tokens;
mod waiting;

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
        "/waiting" => waiting::list(visit).await,
        "/audit" => audit::list(visit).await,
        "/managers" | "/rotation" => managers::show(visit).await,
        path => match path.strip_prefix("/nodes/") {
            Some(name) => nodes::one(visit, name).await,
            None => return Ok(None),
        },
    };
    page.map(Some)
}
