//! Decides for each CA of a source whether its revocations were seen. A CA without a record has an unknown
//! history, not an empty one.

use certus_pki::{Certificate, Sha256, UnixTime};

use super::History;
use crate::authority::certificate::may_sign_lists;
use crate::import::authorities::{Authority, keys_beside};
use crate::import::origin::{Gap, GapKind, Origin};
use crate::other_tools::{Tool, has_used_openssl, home_of};

impl History {
    /// Returns the origin of the revocations of each CA whose certificates verifiers may accept.
    pub(crate) fn origins(&self, now: UnixTime) -> Vec<Origin> {
        let in_use = self.cas.own.iter().enumerate().filter(|(_, ca)| !self.has_ended(ca, now));
        let mut origins: Vec<Origin> =
            in_use.map(|(position, ca)| self.origin_of(position, ca, now)).collect();
        origins.extend(self.missing_cas.iter().map(|subject| {
            Origin {
                key_hash: Sha256::of(subject.as_bytes()),
                subject: subject.clone(),
                from: Vec::new(),
                gap: Some(Gap {
                    kind: GapKind::MissingCa,
                    why: "it has revoked valid certificates, but its own certificate is not in the source"
                        .to_owned(),
                }),
            }
        }));
        origins
    }

    /// Returns true if all certificates of a CA have expired, or are revoked while its key cannot sign a list here.
    fn has_ended(&self, ca: &Authority, now: UnixTime) -> bool {
        let is_revoked = |certificate: &Certificate| {
            let signer =
                self.cas.signer_of(certificate).map(|signer| self.cas.own[signer].certificate.key_hash());
            signer.is_some_and(|signer| self.revoked.revocation_of(signer, certificate.serial).is_some())
        };
        let is_root = ca.certificate == *self.root();
        ca.certificates().all(|one| one.not_after < now || !is_root && ca.keys.is_empty() && is_revoked(one))
    }

    fn origin_of(&self, position: usize, ca: &Authority, now: UnixTime) -> Origin {
        let key_hash = ca.certificate.key_hash();
        let mounts = || self.source.mounts.iter().filter(|(key, ..)| *key == key_hash);
        let mut from: Vec<String> = self.databases.get(&key_hash).into_iter().flatten().cloned().collect();
        from.extend(
            mounts().filter(|(.., failure)| failure.is_none()).map(|(_, mount, _)| format!("mount {mount}")),
        );
        from.dedup();
        let has_database = !from.is_empty();
        // A delta CRL, or one for a part of the certificates, has a critical extension.
        let lists = self.lists.iter().zip(&self.list_origins);
        let lists = lists.filter(|((ca, list), _)| *ca == position && list.is_for_all());
        let newest = lists.map(|((_, list), origin)| (list, origin)).max_by_key(|(list, _)| list.this_update);
        from.extend(newest.map(|(list, origin)| format!("{origin} of {}", list.this_update.date())));

        let gap = |kind, why: String| Some(Gap { kind, why });
        let unread = mounts().find_map(|(_, mount, failure)| Some((mount, failure.as_ref()?)));
        let gap = if let Some((mount, failure)) = unread {
            gap(GapKind::MissingDatabase, format!("mount {mount} cannot be read: {failure}"))
        } else if let Some(why) =
            self.missing_configured(ca).or_else(|| self.missing_database(ca).filter(|_| !has_database))
        {
            gap(GapKind::MissingDatabase, why)
        } else if let Some(why) = self.missing_rows(key_hash, now) {
            gap(if has_database { GapKind::MissingRows } else { GapKind::MissingDatabase }, why)
        } else if has_database {
            None
        } else if let Some((list, origin)) = newest {
            let end = list.next_update.filter(|end| *end < now);
            end.and_then(|end| {
                gap(GapKind::ExpiredList, format!("its only record, {origin}, expired on {}", end.date()))
            })
        } else if let Some(why) = self.cannot_revoke(ca) {
            from.push(format!("none: {why}"));
            None
        } else {
            Some(self.without_record(position))
        };
        Origin { key_hash, subject: ca.certificate.subject.clone(), from, gap }
    }

    /// Returns the error for a configured database that does not exist. One that was found elsewhere may be an old copy, unless the
    /// user names it.
    fn missing_configured(&self, ca: &Authority) -> Option<String> {
        let (_, database) =
            self.source.found.lost_indexes.iter().find(|(certificate, _)| ca.files.contains(certificate))?;
        let read = self.databases.get(&ca.certificate.key_hash());
        let is_named = self
            .source
            .named_indexes
            .iter()
            .any(|named| read.is_some_and(|read| read.contains(&named.display().to_string())));
        (!is_named).then(|| {
            format!("its configuration names the database {}, which is not there", database.display())
        })
    }

    /// Returns the sign that a CA has a database of OpenSSL.
    fn missing_database(&self, ca: &Authority) -> Option<String> {
        let homes = ca.files.iter().filter(|file| !keys_beside(file).is_empty());
        let home = homes.filter_map(|file| file.parent().map(home_of)).find(|home| has_used_openssl(home))?;
        Some(format!("OpenSSL has run in {}, but no database of this CA is there", home.display()))
    }

    /// Names the valid certificates that OpenSSL has issued, and that are in no database. Their rows may have had revocations.
    fn missing_rows(&self, key: Sha256, now: UnixTime) -> Option<String> {
        let certs = self.without_row.iter().map(|position| &self.certs[*position]);
        let mut certs = certs.filter(|cert| {
            cert.issuer == key && cert.not_after >= now && self.revoked.revocation(cert).is_none()
        });
        let first = certs.next()?;
        let more = Some(certs.count()).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
        Some(format!(
            "no database has the row of {} (serial {}){}",
            first.name,
            first.serial,
            more.unwrap_or_default()
        ))
    }

    /// Returns the reason why the CA's tool has no revocations of it.
    fn cannot_revoke(&self, ca: &Authority) -> Option<&'static str> {
        match self.source.tool {
            Tool::Mkcert if !may_sign_lists(&ca.certificate) => Some("mkcert cannot revoke"),
            Tool::Caddy => Some("Caddy publishes no revocations"),
            Tool::StepCa if ca.certificate == *self.root() && !ca.keys.is_empty() => {
                Some("step-ca revokes nothing with its root")
            }
            _ => None,
        }
    }

    fn without_record(&self, position: usize) -> Gap {
        let database = self.source.found.databases.first().map(|database| database.display());
        let (kind, why) = match (self.source.tool, database) {
            (Tool::StepCa, Some(database)) if position > 0 || self.cas.own.len() == 1 => (
                GapKind::MissingDatabase,
                format!("{database} is not read: save the list at the server's /crl"),
            ),
            (Tool::Cfssl, Some(database)) => {
                (GapKind::MissingDatabase, format!("{database} is not read: save the output of `cfssl crl`"))
            }
            (Tool::Vault, _) => (GapKind::NoRecord, "no mount that the token can see has its key".to_owned()),
            _ => (GapKind::NoRecord, "the source has no database and no list of it".to_owned()),
        };
        Gap { kind, why }
    }
}
