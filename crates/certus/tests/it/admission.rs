//! Joining by rules, with the tokens of OpenID Connect issuers. Pods are in `kubernetes`.

mod blocks;
pub(crate) mod fixture;
mod issuers;
mod manual;
mod people;
mod rules;
mod sources;
mod withdrawal;
