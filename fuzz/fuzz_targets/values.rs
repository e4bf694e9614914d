//! Values in arguments, files and requests: any text is parsed or rejected, and a parsed value prints as text that
//! parses to the same.
#![no_main]

use std::fmt::{Debug, Display};
use std::str::FromStr;

use certus_ca::{AccountId, IpRange, TokenName};
use certus_hsm::{KeyPlace, KeyUri};
use certus_kubernetes::api::SignerName;
use certus_kubernetes::probes::Probe;
use certus_pki::jwt::ServiceAccount;
use certus_pki::token::Pin;
use certus_pki::{
    AgentId, AltName, ClusterName, EndpointUrl, Grant, HostPort, IdPattern, JoinToken, KeyType, Lifetime,
    NamePattern, NodeId, PublicUrl, Reason, Role, San, Serial, SerialPart, Sha256, SpiffeId, Subject,
    Subtree, TokenId, UnixTime,
};
use certus_runtime::net::http1::resolve_location;
use certus_server::{AdmittedAccount, AuditLog, PublicListen, Resolver};
use certus_sources::oidc::{Redirect, TokenSource};
use certus_transport::http_proxy::Proxy;
use libfuzzer_sys::fuzz_target;

macro_rules! each {
    ($check:ident: $($type:ty),*) => { [$($check::<$type> as fn(&str)),*] };
}

fuzz_target!(|text: &str| {
    let printed = each!(prints: AccountId, AgentId, AltName, ClusterName, Grant, HostPort, IdPattern, IpRange, KeyType,
        KeyUri, Lifetime, NamePattern, NodeId, Pin, Probe, PublicUrl, Reason, Role, San, Serial, ServiceAccount, Sha256,
        SignerName, SpiffeId, Subtree, TokenId, TokenName, UnixTime);
    let others = each!(parses: AdmittedAccount, AuditLog, JoinToken, KeyPlace, PublicListen, Redirect, Resolver,
        Subject, TokenSource);
    printed.iter().chain(&others).for_each(|check| check(text));
    let _ = (EndpointUrl::read(text), Proxy::parse(text), SerialPart::read(text));
    let base = http::Uri::from_static("https://example.com/a/b?c");
    assert!(resolve_location(&base, text).is_none_or(|url| url.scheme().is_some() && url.host().is_some()));
});

fn parses<T: FromStr>(text: &str) {
    let _ = text.parse::<T>();
}

fn prints<T: FromStr + Display + Debug + PartialEq>(text: &str) {
    if let Ok(value) = text.parse::<T>() {
        let printed = value.to_string();
        assert_eq!(printed.parse::<T>().ok(), Some(value), "{text:?} prints as {printed:?}");
    }
}
