//! The cluster's state as this manager sees it.
//!
//! - Reading the tables and proposing commands: `replicated_state`, `forward`, `changes`, `features`,
//!   `requester`, `fan_out`, `memo`, `survey`.
//! - The other managers: `group`, `manager_clients`, `poll`, `contact`, `hurry`.
//! - The connected nodes, which are never replicated: `presence`, `copies`, `rejected_nodes`, `reports`, `view`.
//! - The check of a single manager's data: `older_data`.

mod changes;
pub mod company;
pub mod contact;
pub mod copies;
pub mod directory;
pub mod fan_out;
pub mod features;
pub(crate) mod forward;
pub mod group;
pub mod hurry;
pub mod manager_clients;
pub(crate) mod memo;
pub mod migration;
pub mod older_data;
pub mod poll;
pub mod presence;
pub mod rejected_nodes;
pub mod replicated_state;
pub mod reports;
pub mod requester;
pub mod survey;
pub mod view;
