//! `certus cert` without a cluster: issuance, renewal, inspection, verification and export.

mod encodings;
mod export;
mod inspection;
mod issuance;
mod old_servers;
mod openssl_recipes;
mod other_tools;
mod outputs;
mod person;
mod renewal;
mod replaced_files;
mod requested_subject;
mod servers;
mod verify;
