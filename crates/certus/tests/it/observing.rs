//! Seeing a cluster: reports of connections, `explain`, the dashboard and the webhook.

mod browser;
mod connections;
mod dashboard;
mod fixture;
mod kept;
pub(crate) mod webhook;
