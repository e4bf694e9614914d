//! The cluster's state as this manager sees it.
//!
//! - Reading the tables and proposing commands: `replicated_state`, `forward`, `changes`, `features`,
//!   `requester`, `fan_out`, `memo`.
//! - The other managers: `group`, `manager_clients`, `poll`, `contact`, `hurry`.
//! - The connected nodes, which are never replicated: `presence`, `copies`, `rejected_nodes`, `reports`, `view`.
//! - The check of a single manager's data: `older_data`.

mod changes;
pub(crate) mod company;
pub(crate) mod contact;
pub(crate) mod copies;
pub(crate) mod directory;
pub(crate) mod fan_out;
pub(crate) mod features;
pub(crate) mod forward;
pub(crate) mod group;
pub(crate) mod hurry;
pub(crate) mod manager_clients;
pub(crate) mod memo;
pub(crate) mod migration;
pub(crate) mod older_data;
pub(crate) mod poll;
pub(crate) mod presence;
pub(crate) mod rejected_nodes;
pub(crate) mod replicated_state;
pub(crate) mod reports;
pub(crate) mod requester;
pub(crate) mod view;
