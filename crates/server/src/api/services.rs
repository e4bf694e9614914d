//! The operators' calls about services: EAB tokens, ACME accounts, and their certificates.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aws_lc_rs::rand::fill;
use base64ct::{Base64UrlUnpadded, Encoding};
use certus_acme::secret_url::SecretUrl;
use certus_ca::store::{StoreError, View};
use certus_ca::{
    Acceptance, AccountChange, AccountId, AnyToken, CreateServiceToken, Credential, HeldBy, Holder, Permit,
    ServiceCert, ServiceCertFilter, ServiceCommand, ServiceHolder, ServiceReply, Standings, TokenName,
    TokenOptions, service_token, service_tokens,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Lifetime, San, SpiffeId, TokenId, UnixTime, error_code};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::{cert_id_to_wire, parsed, v1};
use futures_util::{StreamExt, stream};
use tracing::info;

use super::page::{cursor, page_of};
use super::tokens::tokens_to_wire;
use crate::context::ManagerContext;
use crate::public_port::crl_routes::ROOTS_PATH;

/// For how long after its start the creation of a token waits for the issuers of other managers. After five seconds, a
/// client repeats the call at another manager.
const READY_WITHIN: Duration = Duration::from_secs(4);
const READY_CHECK: Duration = Duration::from_millis(100);
/// The most requests for a renewal that wait for the log at once.
const RENEWALS_AT_ONCE: usize = 256;
/// The prefix of cursors among the tokens for services, which are listed after the tokens for nodes. A cursor
/// among the tokens for nodes has six bytes, so the two cannot be confused.
const SERVICES: &[u8] = b"service";

/// Creates a token for ACME clients, and makes sure that managers can issue certificates for them.
pub(super) async fn create_token(
    context: &ManagerContext,
    request: &v1::CreateServiceTokenRequest,
    by: SpiffeId,
) -> Result<v1::ServiceToken, Diagnostic> {
    let ready_by = Instant::now() + READY_WITHIN;
    let explain = |error: StateError| error.explain();
    let names = request.sans.iter().map(|san| parsed("san", san)).collect::<Result<Vec<TokenName>, _>>();
    let (names, ranges) = TokenName::split(names?);
    let options = TokenOptions { ranges, has_secret_url: request.secret_url };
    let until_revoked = request.until_revoked;
    // A token is useless without an issuer for services.
    context.services.ensure().await?;
    let mut id = [0; 6];
    let no_randomness =
        |_| Diagnostic::new(error_code::UNAVAILABLE, "the system's random number generator failed");
    fill(&mut id).map_err(no_randomness)?;
    let token = TokenId::from_bytes(id);
    let ttl = Lifetime::from_secs(request.ttl_secs);
    let create =
        CreateServiceToken { token, names, proven: request.proven, ttl, uses: request.uses, by: by.clone() };
    let command = match options == TokenOptions::default() && !until_revoked {
        true => ServiceCommand::CreateToken(create),
        false => ServiceCommand::CreateTokenWith { create, options, until_revoked },
    };
    let reply = context.services.propose(command).await.map_err(explain)?;
    let ServiceReply::TokenCreated { expires_at, .. } = reply else {
        return Err(StateError::Mismatched { request: "request for a token" }.explain());
    };
    let mut created =
        v1::ServiceToken { id: id.to_vec(), expires_at: expires_at.secs(), ..v1::ServiceToken::default() };
    if request.secret_url {
        let key = context.services.url_secret(&token)?;
        created.secret_path = format!("/acme/{}", SecretUrl::new(token, &key).resource("directory"));
    } else {
        let key = context.services.token_secret(&token)?;
        created.hmac_key = Base64UrlUnpadded::encode_string(&key[..]);
    }
    info!(%token, %by, %expires_at, "EAB credentials created");
    // The secret is shown once, so no error may follow.
    created.not_ready = not_ready(context, ready_by).await.unwrap_or_default();
    if let Some(directory) = context.acme.get().and_then(Option::as_ref).and_then(|acme| acme.directory.get())
    {
        created.directory.clone_from(directory);
        let authority = directory.split('/').nth(2).unwrap_or_default();
        created.roots_url = format!("http://{authority}{ROOTS_PATH}");
    }
    Ok(created)
}

/// Waits until this manager has tried to open its port, and every manager can issue certificates to services.
/// Returns the managers that still cannot.
async fn not_ready(context: &ManagerContext, until: Instant) -> Result<Vec<String>, Diagnostic> {
    loop {
        let waiting = context.services.not_ready()?;
        let port_was_tried = context.acme.get().is_some() || context.public_port_fault.lock().is_some();
        if (waiting.is_empty() && port_was_tried) || Instant::now() >= until {
            return Ok(waiting);
        }
        tokio::time::sleep(READY_CHECK).await;
    }
}

/// Returns one page of the tokens for services, if the cursor is after all tokens for nodes.
pub(super) fn tokens(
    context: &ManagerContext,
    request: &v1::ListRequest,
) -> Result<Option<v1::TokenList>, Diagnostic> {
    let Some(after) = request.after.strip_prefix(SERVICES) else { return Ok(None) };
    let (after, limit) = page_of(after, request.limit);
    let page = context.state.scan(|view| {
        let page = service_tokens(view, after.as_ref(), limit)?;
        Ok((tokens_to_wire(view, page.items.into_iter().map(AnyToken::Service))?, page.next))
    });
    let (tokens, next) = page?;
    let next = next.map_or_else(Vec::new, |next| [SERVICES, next.as_bytes()].concat());
    Ok(Some(v1::TokenList { tokens, next }))
}

/// Returns the cursor after the last token for a node, if there are tokens for services.
pub(super) fn after_tokens(context: &ManagerContext) -> Result<Vec<u8>, Diagnostic> {
    let first = context.state.read(|view| service_tokens(view, None, 1))?;
    Ok(if first.items.is_empty() { Vec::new() } else { SERVICES.to_vec() })
}

/// Returns one page of the ACME accounts.
pub(super) fn accounts(
    context: &ManagerContext,
    request: &v1::ListRequest,
) -> Result<v1::AccountList, Diagnostic> {
    let (after, limit) = page_of(&request.after, request.limit);
    let read = context.state.scan(|view| {
        let page = certus_ca::service_accounts(view, after.as_ref(), limit)?;
        let mut accounts = Vec::with_capacity(page.items.len());
        for account in page.items {
            let token = service_token(view, &account.id.token)?;
            let ended_at = account.deactivated_at.or(token.as_ref().and_then(|token| token.revoked_at));
            let suspended_at =
                match certus_ca::permits(view, Credential::Account(account.id), context.state.now())? {
                    Permit::Suspended { since } => Some(since.secs()),
                    Permit::Open | Permit::Closed | Permit::Ended => None,
                };
            let names = token.as_ref().map(|token| certus_ca::token_names(view, token)).transpose()?;
            accounts.push(v1::Account {
                id: account.id.to_string(),
                proven: token.as_ref().is_some_and(|token| token.proven),
                names: names.iter().flatten().map(TokenName::to_string).collect(),
                contacts: account.contacts,
                created_at: account.created_at.secs(),
                ended_at: ended_at.map(UnixTime::secs),
                suspended_at,
            });
        }
        Ok(v1::AccountList { accounts, next: cursor(page.next) })
    });
    read.map_err(Diagnostic::from)
}

/// Deactivates an ACME account at an operator's request.
pub(super) async fn deactivate(context: &ManagerContext, id: &str, by: SpiffeId) -> Result<(), Diagnostic> {
    let account: AccountId = id.parse().map_err(|error: certus_ca::AccountIdError| {
        Diagnostic::new(error_code::UNKNOWN_ACCOUNT, error.to_string()).hint("certus acme accounts")
    })?;
    let command =
        ServiceCommand::ChangeAccount { account, change: AccountChange::Deactivate, by: by.clone() };
    context.services.propose(command).await?;
    info!(%account, %by, "ACME account deactivated");
    Ok(())
}

/// Asks the holder of a certificate to renew it: an ACME client through ARI, a worker through its watch.
pub(super) async fn request_renewal(
    context: &ManagerContext,
    cert: &ServiceCert,
    name: &str,
    by: SpiffeId,
) -> Result<(), Diagnostic> {
    if let ServiceHolder::Pod { pod, .. } = &cert.holder {
        let (namespace, name) = pod.split_once('/').unwrap_or_default();
        return Err(Diagnostic::new(error_code::USAGE, "kubelet cannot be asked to renew a certificate")
            .hint(format!("a new pod gets a new one: kubectl -n {namespace} delete pod {name}")));
    }
    if let ServiceHolder::Manual { .. } = &cert.holder {
        return Err(Diagnostic::new(
            error_code::USAGE,
            "this certificate was issued manually, so nothing can be asked to renew it",
        )
        .hint("issue it again, and install it: certus cert sign --cluster, or certus cert issue --cluster"));
    }
    let mut certs = context.state.scan(|view| kept_by_workers(view, name, context.state.now()))?;
    certs.insert(cert.cert);
    let request = |cert| context.services.propose(ServiceCommand::RequestRenewal { cert, by: by.clone() });
    // Together, so that they share a write to the log.
    let outcomes = stream::iter(certs).map(request).buffered(RENEWALS_AT_ONCE).collect::<Vec<_>>().await;
    let has_asked_some = outcomes.iter().any(Result::is_ok);
    match outcomes.into_iter().find_map(Result::err) {
        None => Ok(()),
        Some(error) if has_asked_some => Err(error
            .explain()
            .after("some owners of certificates with this name were asked to renew", "repeat the command")),
        Some(error) => Err(error.explain()),
    }
}

/// Returns the current certificates with this name that workers keep. Several entries and workers can share a name.
fn kept_by_workers(view: &dyn View, name: &str, now: UnixTime) -> Result<BTreeSet<CertId>, StoreError> {
    let is_meant = |cert: &ServiceCert| {
        cert.holder.parent().is_some()
            && cert.replaced_by.is_none()
            && cert.all_names().any(|own| own == name)
    };
    Ok(certus_ca::with_any_name(view, [name.to_owned()], now)?
        .into_iter()
        .filter(is_meant)
        .map(|cert| cert.cert)
        .collect())
}

/// Returns one page of the certificates of services.
pub(super) fn certs(
    context: &ManagerContext,
    request: v1::ListCertsRequest,
) -> Result<v1::CertList, Diagnostic> {
    let (after, limit) = page_of(&request.after, request.limit);
    let now = context.state.now();

    let filter = ServiceCertFilter {
        live_at: (!request.all && !request.revoked).then_some(now),
        held_by: match request.held_by.as_str() {
            "service" => Some(HeldBy::Service),
            "worker" => Some(HeldBy::Worker),
            "person" => Some(HeldBy::Person),
            _ => None,
        },
        revoked: request.revoked,
        unrevoked: request.unrevoked,
        expiring_before: request.expiring_before.map(UnixTime::from_secs),
        expiring_after: request.expiring_after.map(UnixTime::from_secs).max((!request.all).then_some(now)),
        prefix: request.id_prefix,
    };
    // The expiry of a renewed certificate needs no attention.
    let asks_what_expires =
        request.expiring_before.or(request.expiring_after).is_some() && filter.live_at.is_some();
    let read = context.state.scan(|view| {
        let page = certus_ca::service_certs(view, &filter, after.as_ref(), limit)?;
        let standings = Standings::read(view, now)?;
        let mut services = Vec::new();
        for cert in page.items {
            if !(asks_what_expires && certus_ca::has_successor(view, &cert)?) {
                services.push(cert_to_wire(&standings, cert, request.without_der)?);
            }
        }
        Ok(v1::CertList { services, next: cursor(page.next), ..v1::CertList::default() })
    });
    read.map_err(Diagnostic::from)
}

/// Converts a service's certificate to the protocol's message.
pub(super) fn cert_to_wire(
    standings: &Standings<'_>,
    cert: ServiceCert,
    without_der: bool,
) -> Result<v1::ServiceCert, StoreError> {
    let standing = standings.of(&Holder::Service(cert.clone()))?;
    let [mut account, mut manager, mut pod, mut program, mut operator] = <[String; 5]>::default();
    match &cert.holder {
        ServiceHolder::Account { account: id, .. } => account = id.to_string(),
        ServiceHolder::Manager(node) => manager = node.to_string(),
        ServiceHolder::Pod { pod: name, .. } => pod.clone_from(name),
        ServiceHolder::Program { entry, .. } => program.clone_from(entry),
        ServiceHolder::Workload { .. } => {}
        ServiceHolder::Manual { operator: by, .. } => operator = by.to_string(),
    }
    Ok(v1::ServiceCert {
        id: Some(cert_id_to_wire(cert.cert)),
        names: cert.names.iter().map(San::to_string).collect(),
        account,
        manager,
        pod,
        program,
        operator,
        worker: cert.holder.parent().map(SpiffeId::to_string).unwrap_or_default(),
        own_name: cert.holder.own_name().unwrap_or_default(),
        issued_at: cert.issued_at.secs(),
        not_after: cert.not_after.secs(),
        renew_by: cert.due_at().secs(),
        key_hash: cert.key_hash.as_bytes().to_vec(),
        renewal_requested_at: cert.renewal_requested_at.map(UnixTime::secs),
        replaced: cert.replaced_by.is_some(),
        revoked_at: cert.revoked.map(|(at, _)| at.secs()),
        reason: cert.revoked.map_or(0, |(_, reason)| reason.number().into()),
        untrusted: standing.acceptance == Acceptance::Untrusted,
        renew_now: standing.renew_now.is_some(),
        fault: None,
        der: if without_der { Vec::new() } else { cert.der },
    })
}
