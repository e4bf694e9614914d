//! The records of ACME accounts, their validations, and the certificates of applications.

use std::fmt;
use std::str::FromStr;

use certus_pki::{CertId, NodeId, PublicKey, Reason, San, Sha256, SpiffeId, TokenId, UnixTime};

use crate::format::{Malformed, Persist, Reader, Times, Writer};

/// The id of an ACME account: the token (EAB credentials) that created it, and its number among that token's accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Persist)]
#[record(kind = 0x40)]
pub struct AccountId {
    /// The token.
    pub token: TokenId,
    /// The number; the first is 1.
    pub number: u32,
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.token, self.number)
    }
}

/// Text that is not the id of an account.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not the id of an account, expected one like 3f09c1a2b4d5-1")]
pub struct AccountIdError;

impl FromStr for AccountId {
    type Err = AccountIdError;

    fn from_str(text: &str) -> Result<AccountId, AccountIdError> {
        let (token, number) = text.split_once('-').ok_or(AccountIdError)?;
        let token = token.parse().map_err(|_| AccountIdError)?;
        let id = AccountId { token, number: number.parse().map_err(|_| AccountIdError)? };
        // Accept only the canonical form.
        if id.to_string() == text { Ok(id) } else { Err(AccountIdError) }
    }
}

/// The random id of an ACME order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OrderId(pub [u8; 16]);

impl Persist for OrderId {
    fn write(&self, out: &mut Writer) {
        out.raw(&self.0);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(OrderId(from.array("an order's id")?))
    }
}

/// An ACME account.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x42, events(created_at, deactivated_at, day_from))]
pub struct ServiceAccount {
    pub id: AccountId,
    /// The key that signs the account's requests.
    pub public_key: PublicKey,
    /// The account's contact URLs.
    pub contacts: Vec<String>,
    pub created_at: UnixTime,
    pub deactivated_at: Option<UnixTime>,
    /// The start of the day for [`day_count`](ServiceAccount::day_count).
    pub day_from: UnixTime,
    /// The number of validations and certificates that were recorded for the account in this day.
    pub day_count: u32,
}

/// The validations of one name by one account.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x43, events(valid_until, failures))]
pub struct NameProof {
    pub account: AccountId,
    /// The name; a wildcard is validated separately from its domain.
    pub name: San,
    /// The time at which the last successful validation expires.
    pub valid_until: Option<UnixTime>,
    /// The failures of the last hour.
    pub failures: Vec<FailedProof>,
}

/// A failed validation.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct FailedProof {
    /// The order for which the validation was attempted.
    pub order: OrderId,
    /// The time.
    pub at: UnixTime,
    /// The reason, for the owner of the account.
    pub why: String,
}

impl Times for FailedProof {
    fn set_back(&mut self, to: UnixTime) {
        self.at.set_back(to);
    }
}

/// A certificate profile that an application can request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Persist)]
pub enum ServiceProfile {
    /// For a server.
    #[default]
    Server = 1,
    /// For server and client authentication.
    Mutual = 2,
    /// For a server, with a short lifetime.
    Short = 3,
    /// For a client. ACME accounts cannot order it.
    Client = 4,
}

impl ServiceProfile {
    /// The profiles that ACME accounts can order.
    pub const ALL: [ServiceProfile; 3] =
        [ServiceProfile::Server, ServiceProfile::Mutual, ServiceProfile::Short];

    /// Returns the profile's name in an ACME order.
    pub const fn name(self) -> &'static str {
        match self {
            ServiceProfile::Server => "server",
            ServiceProfile::Mutual => "mutual",
            ServiceProfile::Short => "short",
            ServiceProfile::Client => "client",
        }
    }
}

/// The owner of a certificate that is not a node certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceHolder {
    /// The ACME account that ordered the certificate.
    Account {
        account: AccountId,
        /// The order.
        order: OrderId,
    },
    /// A manager, for its own port.
    Manager(SpiffeId),
    /// A Kubernetes pod, for which kubelet requested the certificate.
    Pod {
        /// The pod, as `NAMESPACE/NAME`.
        pod: String,
        /// The pod's service account, in the same form.
        service_account: String,
    },
    /// An application on a worker's machine. The worker maintains its certificate files.
    Program {
        node: SpiffeId,
        /// The worker's name for the entry: its directory.
        entry: String,
    },
    /// A workload on a worker's machine. The worker serves the Workload API to it.
    Workload {
        node: SpiffeId,
        /// The last part of the workload's SPIFFE ID.
        workload: NodeId,
    },
    /// An application with a manually issued certificate, which a person installs and renews.
    Manual {
        /// The operator who requested the certificate.
        operator: SpiffeId,
        /// The certificate's subject as DER.
        subject: Vec<u8>,
        /// The certificate's e-mail addresses.
        emails: Vec<String>,
    },
}

/// A holder without e-mail addresses keeps the tag that earlier versions read.
impl Persist for ServiceHolder {
    fn write(&self, out: &mut Writer) {
        let (tag, fields): (u8, &[Field<'_>]) = match self {
            ServiceHolder::Account { account, order } => (1, &[&field(account), &field(order)]),
            ServiceHolder::Manager(manager) => (2, &[&field(manager)]),
            ServiceHolder::Pod { pod, service_account } => (3, &[&field(pod), &field(service_account)]),
            ServiceHolder::Program { node, entry } => (4, &[&field(node), &field(entry)]),
            ServiceHolder::Workload { node, workload } => (5, &[&field(node), &field(workload)]),
            ServiceHolder::Manual { operator, subject, emails } if emails.is_empty() => {
                (6, &[&field(operator), &field(subject)])
            }
            ServiceHolder::Manual { operator, subject, emails } => {
                (7, &[&field(operator), &field(subject), &field(emails)])
            }
        };
        out.byte(tag);
        fields.iter().for_each(|write| write(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match from.byte("holder")? {
            1 => ServiceHolder::Account { account: Persist::read(from)?, order: Persist::read(from)? },
            2 => ServiceHolder::Manager(Persist::read(from)?),
            3 => ServiceHolder::Pod { pod: Persist::read(from)?, service_account: Persist::read(from)? },
            4 => ServiceHolder::Program { node: Persist::read(from)?, entry: Persist::read(from)? },
            5 => ServiceHolder::Workload { node: Persist::read(from)?, workload: Persist::read(from)? },
            tag @ (6 | 7) => ServiceHolder::Manual {
                operator: Persist::read(from)?,
                subject: Persist::read(from)?,
                emails: if tag == 7 { Persist::read(from)? } else { Vec::new() },
            },
            actual => return Err(Malformed::UnknownTag { what: "holder", actual }),
        })
    }
}

/// Writes one field.
type Field<'a> = &'a dyn Fn(&mut Writer);

impl ServiceHolder {
    /// Returns the holder's ACME account, if any.
    pub fn account(&self) -> Option<AccountId> {
        match self {
            ServiceHolder::Account { account, .. } => Some(*account),
            _ => None,
        }
    }

    /// Returns the worker that requested the certificate and renews it. Revoking the worker revokes the
    /// certificate.
    pub fn parent(&self) -> Option<&SpiffeId> {
        match self {
            ServiceHolder::Program { node, .. } | ServiceHolder::Workload { node, .. } => Some(node),
            _ => None,
        }
    }

    /// Returns the worker or the operator that requested the certificate.
    pub fn requester(&self) -> Option<&SpiffeId> {
        match self {
            ServiceHolder::Manual { operator, .. } => Some(operator),
            _ => self.parent(),
        }
    }

    /// Returns the owner's name that is not among its DNS names and IP addresses: `workload/NAME`, or the
    /// common name that an operator chose.
    pub fn own_name(&self) -> Option<String> {
        match self {
            ServiceHolder::Workload { workload, .. } => Some(format!("workload/{workload}")),
            ServiceHolder::Manual { subject, .. } => {
                certus_pki::Subject::from_der(subject).ok()?.first_common_name()
            }
            _ => None,
        }
    }

    /// Returns the e-mail addresses that an operator chose.
    pub fn emails(&self) -> &[String] {
        match self {
            ServiceHolder::Manual { emails, .. } => emails,
            _ => &[],
        }
    }

    /// Returns the e-mail addresses in the SANs and in the common name, in lower case.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let common_name = self.own_name().filter(|name| name.contains('@'));
        self.emails().iter().chain(&common_name).map(|address| address.to_lowercase()).collect()
    }

    /// Returns true if both values name the same owner, ignoring ACME order ids.
    pub fn is_same(&self, other: &ServiceHolder) -> bool {
        match (self, other) {
            (ServiceHolder::Manager(one), ServiceHolder::Manager(other)) => one == other,
            (
                ServiceHolder::Pod { .. } | ServiceHolder::Program { .. } | ServiceHolder::Workload { .. },
                _,
            ) => self == other,
            // Any operator may renew a manually issued certificate.
            (ServiceHolder::Manual { subject, .. }, ServiceHolder::Manual { subject: other, .. }) => {
                subject == other
            }
            _ => self.account().is_some() && self.account() == other.account(),
        }
    }
}

/// A certificate of an application.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x45, events(issued_at, renewal_requested_at, revoked), fixed(not_after, renew_by))]
pub struct ServiceCert {
    /// The certificate's issuer and serial.
    pub cert: CertId,
    pub holder: ServiceHolder,
    pub names: Vec<San>,
    /// The certificate.
    pub der: Vec<u8>,
    /// The time at which the certificate was recorded.
    pub issued_at: UnixTime,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The latest time at which the certificate should be renewed.
    pub renew_by: UnixTime,
    /// The time at which an operator requested its renewal.
    pub renewal_requested_at: Option<UnixTime>,
    pub replaced_by: Option<CertId>,
    /// The time and reason of the certificate's revocation.
    pub revoked: Option<(UnixTime, Reason)>,
}

impl ServiceCert {
    /// Returns the certificate's DNS names and addresses, then [`ServiceHolder::own_name`] and its e-mail addresses.
    pub fn all_names(&self) -> impl Iterator<Item = String> {
        let own = self.holder.own_name();
        let emails: Vec<String> =
            self.holder.emails().iter().filter(|email| own.as_ref() != Some(email)).cloned().collect();
        self.names.iter().map(San::to_string).chain(own).chain(emails)
    }

    /// Returns true if the certificate was issued manually as temporary access, so that nobody is to renew it.
    pub fn is_temporary(&self) -> bool {
        matches!(self.holder, ServiceHolder::Manual { .. })
            && certus_pki::renewal::is_temporary(!self.names.is_empty(), self.issued_at, self.not_after)
    }

    /// Returns the time from which the renewal is overdue. A manually issued certificate does not use the stored `renew_by`,
    /// which is before the issuance if the lifetime is short.
    pub fn due_at(&self) -> UnixTime {
        match self.holder {
            _ if self.is_temporary() => self.not_after,
            ServiceHolder::Manual { .. } => {
                certus_pki::renewal::due_by_hand_at(self.issued_at, self.not_after)
            }
            _ => self.renew_by,
        }
    }

    /// Returns the time from which the status reports that the certificate has no successor. An index has this time, so
    /// another formula needs a migration.
    pub fn warns_at(&self) -> UnixTime {
        match self.holder {
            _ if self.is_temporary() => self.not_after,
            ServiceHolder::Manual { .. } => {
                certus_pki::renewal::warning_by_hand_at(self.issued_at, self.not_after)
            }
            _ => self.renew_by,
        }
    }

    /// Returns what the audit log says of its owner: the worker that keeps it, if any, and its names.
    pub fn owner(&self) -> (Option<SpiffeId>, Vec<String>) {
        (self.holder.parent().cloned(), self.all_names().collect())
    }

    /// Returns the first of the certificate's names.
    pub fn name(&self) -> String {
        self.all_names().next().unwrap_or_default()
    }

    /// Returns true if the certificate is neither revoked nor expired at `at`.
    pub fn is_live(&self, at: UnixTime) -> bool {
        self.revoked.is_none() && at <= self.not_after
    }
}

/// The request for an application's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct ServiceRequest {
    pub holder: ServiceHolder,
    pub names: Vec<San>,
    pub profile: ServiceProfile,
    /// The certificate's public key, with proof of possession.
    pub public_key: PublicKey,
    /// The time at which the certificate is to expire; `None` for the usual lifetime.
    pub not_after: Option<UnixTime>,
    pub replaces: Option<CertId>,
}

fn field(value: &impl Persist) -> impl Fn(&mut Writer) {
    |out| value.write(out)
}
