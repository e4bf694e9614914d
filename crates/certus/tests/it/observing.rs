//! Seeing a cluster: reports of connections, `explain`, the dashboard and the webhook.

mod audit;
mod browser;
mod company;
mod connections;
mod dashboard;
mod fixture;
mod forms;
mod kept;
mod pages;
mod prometheus;
mod reload;
mod routes;
pub(crate) mod webhook;
