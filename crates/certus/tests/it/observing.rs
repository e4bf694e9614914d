//! Seeing a cluster: reports of connections, `explain`, the dashboard and the webhook.

mod browser;
mod company;
mod connections;
mod dashboard;
mod fixture;
mod kept;
mod pages;
mod routes;
pub(crate) mod webhook;
