//! Follows the cluster's CRLs for other programs, with one long poll for all of them.
//!
//! The node itself does not read them: managers push revocations to nodes.

use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use certus_client::api::Api;
use certus_pki::backoff::Backoff;
use certus_pki::defaults::{BACKDATE, CALL_TIMEOUT};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Bundle, CertId, Crl, Epoch, Revocation, Sha256, UnixTime, error_code};
use certus_runtime::clock::duration;
use certus_tls::Credentials;
use certus_wire::lists::{UPLOAD_WITHIN, number, parts};
use certus_wire::status::is_passing;
use certus_wire::v1;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{InForce, Reporter};
use crate::member::kept_file::KeptFile;

/// The timeout of the long poll. A manager responds at once if it has a newer CRL.
const WAIT: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The CRLs that a manager has sent last.
#[derive(Clone, Default)]
pub(crate) struct Lists {
    /// Those of the roots and of all issuers; empty before the first answer.
    pub(crate) crls: Arc<[Crl]>,
    /// Why they may be outdated.
    pub(crate) failure: Option<Diagnostic>,
}

/// What a worker knows from the CRLs that it had before.
#[derive(Clone)]
pub(super) struct Former {
    /// The file with the CRLs of the last run.
    pub(super) file: KeptFile,
    /// The epoch of the bundle at the start.
    pub(super) started_at: Epoch,
    /// The CRLs that programs had at the start. They count for a CA that the file lacks: older versions kept no others.
    pub(super) staged: Arc<OnceLock<Arc<[Crl]>>>,
    /// The revocations that a restore has lost, and that only these CRLs have.
    pub(super) only_listed: watch::Sender<Vec<Revocation>>,
}

/// Starts a task that follows the lists until `stop`. `connected` changes when a manager is back.
pub(super) fn follow(
    api: Api,
    credentials: Credentials,
    former: Former,
    reporter: Reporter,
    connected: watch::Receiver<()>,
    stop: CancellationToken,
) -> watch::Receiver<Lists> {
    let (lists, receiver) = watch::channel(Lists::default());
    tokio::spawn(async move {
        stop.run_until_cancelled(run(&api, &credentials, former, &reporter, connected, &lists)).await
    });
    receiver
}

async fn run(
    api: &Api,
    credentials: &Credentials,
    Former { mut file, started_at, staged, only_listed }: Former,
    reporter: &Reporter,
    mut connected: watch::Receiver<()>,
    lists: &watch::Sender<Lists>,
) {
    let mut have = Vec::new();
    let stored: v1::RevocationListSet = file.load().await;
    let mut held: ByCa = stored.lists.iter().filter_map(|list| parse(list).ok()).collect();
    // The epoch of the held lists, and true until the bundle has reached it. That of staged lists is not known.
    let mut epoch = Epoch {
        generation: if held.is_empty() { u64::MAX } else { stored.generation },
        revision: stored.revision,
    };
    let lags = |bundle: Epoch, lists: Epoch| bundle.generation != lists.generation || bundle < lists;
    let mut is_ahead = lags(started_at, epoch);
    let mut failures = 0;
    loop {
        is_ahead &= lags(credentials.current().bundle().epoch(), epoch);
        match next(api, credentials, &mut have, &held).await {
            Ok(newest) => {
                failures = 0;
                let crls = newest.map(|mut newest| {
                    newest.lost.take_if(|_| !is_ahead || epoch.generation == newest.epoch.generation);
                    let newest_epoch = newest.epoch;
                    let staged = staged.get().into_iter().flat_map(|crls| crls.iter());
                    let former: Vec<&Crl> = held.iter().map(|(_, crl)| crl).chain(staged).collect();
                    let choice =
                        without_loss(newest, &former, credentials.current().bundle(), credentials.now());
                    let conflict = (choice.missing > 0).then(|| conflict(choice.missing));
                    held = choice.lists;
                    if choice.only_listed.is_empty() {
                        (epoch, is_ahead) = (newest_epoch, true);
                    }
                    only_listed
                        .send_if_modified(|known| std::mem::replace(known, choice.only_listed) != *known);
                    let cas = held.iter().filter_map(|(_, crl)| crl.authority_key_id.clone()).collect();
                    reporter.set(
                        InForce { lists: conflict.is_some().then_some(cas), ..InForce::default() },
                        conflict,
                    );
                    file.is_outdated = true;
                    held.iter().map(|(_, crl)| crl.clone()).collect::<Arc<[Crl]>>()
                });
                let list = |(ca, crl): &(Sha256, Crl)| v1::RevocationList {
                    ca: ca.as_bytes().to_vec(),
                    der: crl.der.clone(),
                    ..Default::default()
                };
                if file.is_outdated {
                    file.save(&v1::RevocationListSet {
                        lists: held.iter().map(list).collect(),
                        generation: epoch.generation,
                        revision: epoch.revision,
                        ..Default::default()
                    })
                    .await;
                }
                lists.send_if_modified(|lists| {
                    let is_new = lists.failure.take().is_some() || crls.is_some();
                    lists.crls = crls.unwrap_or_else(|| lists.crls.clone());
                    is_new
                });
            }
            Err(why) => {
                failures += 1;
                // A long poll also fails when its manager stops or this node is revoked. The next call shows the
                // cause.
                if failures > 1 || !is_passing(&why) {
                    tracing::warn!(code = %why.code, %why, "applications lack the newest CRLs");
                    lists.send_modify(|lists| lists.failure = Some(why));
                }
                // The next call answers at once, and so ends the failure.
                have.clear();
                tokio::select! {
                    () = tokio::time::sleep(RETRY.pause(failures)) => {}
                    Ok(()) = connected.changed() => failures = failures.min(1),
                }
            }
        }
    }
}

/// CRLs, each with the key of its CA.
type ByCa = Vec<(Sha256, Crl)>;

/// Returns the revocations of the `lost` time that `former` has, and that neither `new` nor the bundle has. A list can be ahead
/// of the bundle, which gets revocations one by one.
fn only_listed(
    ca: Sha256,
    former: &Crl,
    new: &Crl,
    bundle: &Bundle,
    lost: &RangeInclusive<UnixTime>,
) -> Vec<Revocation> {
    let signed_at = former.this_update.plus(BACKDATE);
    // A list does not say when a certificate expires, but it outlives them all.
    let Some(not_after) = former.next_update.filter(|_| lost.contains(&signed_at)) else {
        return Vec::new();
    };
    // The bundle has had the earlier ones, so those have expired.
    let times = bundle.revocations().map(|known| known.at).filter(|at| *at <= signed_at && at < lost.end());
    let since = times.fold(*lost.start(), UnixTime::max);
    let entries = former.entries().filter(|entry| since <= entry.at && new.entry(&entry.serial).is_none());
    let revocations = entries.map(|entry| Revocation {
        cert: CertId { issuer: ca, serial: entry.serial },
        at: entry.at,
        reason: entry.reason,
        not_after,
    });
    revocations.filter(|one| bundle.revocation(&one.cert).is_none()).collect()
}

/// The CRLs to deliver.
#[derive(Default)]
struct Choice {
    lists: ByCa,
    /// The revocations that this node must report, beside those of its bundle.
    only_listed: Vec<Revocation>,
    /// The number of new entries that the kept lists lack.
    missing: usize,
}

/// Chooses the `newest` CRLs, except where one lacks a revocation that the one in `held` has, and that is still in force.
/// After a restore, the managers' lists may lack some until an admin has confirmed them.
fn without_loss(newest: Newest, held: &[&Crl], bundle: &Bundle, now: UnixTime) -> Choice {
    let mut choice = Choice::default();
    for (ca, new) in newest.lists {
        let Some(&former) =
            held.iter().find(|own| own.authority_key_id == new.authority_key_id && own.issuer == new.issuer)
        else {
            choice.lists.push((ca, new));
            continue;
        };
        let is_root = bundle.roots().iter().any(|root| root.key_hash() == ca);
        // A root lists issuers, which a bundle knows only by their keys.
        let has_lost_issuer =
            is_root && (!bundle.kept().distrusted.is_empty() || new.this_update < former.this_update);
        let is_enforced = |serial| {
            has_lost_issuer
                || bundle
                    .revocation(&CertId { issuer: ca, serial })
                    .is_some_and(|revoked| now <= revoked.not_after)
        };
        let lost = newest.lost.as_ref().filter(|_| !is_root);
        let mut unknown = lost.map(|lost| only_listed(ca, former, &new, bundle, lost)).unwrap_or_default();
        unknown.retain(|one| now <= one.not_after);
        if unknown.is_empty()
            && !former.entries().any(|entry| new.entry(&entry.serial).is_none() && is_enforced(entry.serial))
        {
            choice.lists.push((ca, new));
            continue;
        }
        choice.only_listed.append(&mut unknown);
        choice.missing += new.entries().filter(|entry| former.entry(&entry.serial).is_none()).count();
        choice.lists.push((ca, former.clone()));
    }
    choice
}

/// Explains that no list is right: the kept one lacks `missing` revocations.
fn conflict(missing: usize) -> Diagnostic {
    let message = "the restored managers' CRL lacks earlier revocations, so applications keep their current CRL, which lacks the newest revocations";
    Diagnostic::new(error_code::UNRECORDED_REVOCATIONS, message)
        .fact("not delivered", missing)
        .hint("an admin runs: certus approve --restored")
}

/// A manager's CRLs.
struct Newest {
    lists: ByCa,
    epoch: Epoch,
    /// The period whose revocations restores have lost; `None` if the bundle has had all those of the held lists.
    lost: Option<RangeInclusive<UnixTime>>,
}

/// Waits for a newer CRL than those in `have`, and returns all of them; `None` if there is none within [`WAIT`].
async fn next(
    api: &Api,
    credentials: &Credentials,
    have: &mut Vec<v1::RevocationListNumber>,
    held: &[(Sha256, Crl)],
) -> Result<Option<Newest>, Diagnostic> {
    if !have.is_empty() && fetch(api, have.clone(), WAIT).await?.lists.is_empty() {
        return Ok(None);
    }
    let generation = || credentials.current().bundle().epoch().generation;
    let mut has_returned = false;
    let answer = loop {
        let followed = generation();
        let answer = fetch(api, Vec::new(), Duration::ZERO).await?;
        let lost = lost_by(&answer, held);
        if !lost.is_empty() && !std::mem::replace(&mut has_returned, true) {
            give_back(api, &lost).await?;
            continue;
        }
        // Otherwise these lists may lack what this node's journal has.
        if answer.generation <= followed {
            break answer;
        }
        if generation() == followed {
            let message =
                "the managers were restored, and this node has not yet sent them its revocation journal";
            return Err(Diagnostic::new(error_code::UNAVAILABLE, message));
        }
    };
    if answer.lists.is_empty() || answer.incomplete.iter().any(|ca| ca.manager.is_empty() && ca.missing) {
        let message = "the cluster's root has not signed a CRL yet";
        return Err(Diagnostic::new(error_code::UNAVAILABLE, message)
            .hint("if the root's key is offline: certus cluster root bring-online FILE"));
    }
    let mut crls = answer.lists.iter().map(parse).collect::<Result<ByCa, Diagnostic>>()?;
    // This manager may not have copied a CRL yet that programs already need.
    let is_missing = |ca: &Sha256| answer.incomplete.iter().any(|one| one.missing && one.ca == ca.as_bytes());
    crls.extend(held.iter().filter(|(ca, _)| is_missing(ca)).cloned());
    *have = answer
        .lists
        .into_iter()
        .map(|list| v1::RevocationListNumber { ca: list.ca, number: list.number })
        .collect();
    let lost = UnixTime::from_secs(answer.lost_from)..=UnixTime::from_secs(answer.lost_until);
    Ok(Some(Newest {
        lists: crls,
        epoch: Epoch { generation: answer.generation, revision: answer.revision },
        lost: Some(lost),
    }))
}

/// Returns the held lists of adopted CAs that are newer than those of restored managers, who cannot sign them again.
fn lost_by<'a>(answer: &v1::RevocationListSet, held: &'a [(Sha256, Crl)]) -> Vec<&'a Crl> {
    let is_lost = |(ca, crl): &&(Sha256, Crl)| {
        let published = answer.lists.iter().find(|list| list.ca == ca.as_bytes()).map(|list| list.number);
        answer.returnable.iter().any(|one| one == ca.as_bytes()) && published < number(crl)
    };
    held.iter().filter(is_lost).map(|(_, crl)| crl).collect()
}

/// Returns each list to the managers. One that they refuse holds up no other.
async fn give_back(api: &Api, lost: &[&Crl]) -> Result<(), Diagnostic> {
    for &list in lost {
        let parts = parts([list]);
        let returned =
            api.cluster_within(UPLOAD_WITHIN, async |mut c| c.return_revocation_lists(parts).await);
        match returned.await.map_err(Diagnostic::from) {
            Ok(_) => tracing::info!(ca = %list.issuer, "sent the managers a CRL that the restore had lost"),
            Err(why) if is_passing(&why) => return Err(why),
            Err(why) => {
                tracing::warn!(ca = %list.issuer, code = %why.code, %why, "the managers refuse a CRL that the restore has lost")
            }
        }
    }
    Ok(())
}

fn parse(list: &v1::RevocationList) -> Result<(Sha256, Crl), Diagnostic> {
    let ca = certus_wire::hash("ca", &list.ca)?;
    Ok((ca, Crl::from_der(&list.der)?))
}

async fn fetch(
    api: &Api,
    have: Vec<v1::RevocationListNumber>,
    wait: Duration,
) -> Result<v1::RevocationListSet, Diagnostic> {
    let wait_secs = u32::try_from(wait.as_secs()).unwrap_or(u32::MAX);
    let request = v1::RevocationListsRequest { have, wait_secs };
    let answer =
        api.cluster_within(wait + duration(CALL_TIMEOUT), async |mut c| c.revocation_lists(request).await);
    answer.await.map_err(Diagnostic::from)
}
