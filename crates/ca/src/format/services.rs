//! The persisted encoding of everything about services. Tags are never reused.

use super::{Malformed, Persist, Reader, Writer, documents, persist_enum, persist_struct};
use crate::command::{
    AccountChange, CreateServiceToken, ProofOutcome, ServiceCommand, ServiceReply, ServiceRequest,
};
use crate::record::{
    AccountId, AuthorizationId, AuthorizationOutcome, DayCount, FailedProof, NameProof, OrderId,
    ServiceAccount, ServiceCert, ServiceEvent, ServiceHolder, ServiceIssuer, ServiceProfile, ServiceToken,
    TokenOptions, WorkloadRule,
};
use crate::refusal::ServiceRefusal;

persist_enum!(ServiceCommand, "command about services" {
    1 = CreateToken(create);
    2 = AddIssuer { der, by };
    3 = CreateAccount { token, public_key, contacts, by };
    4 = ChangeAccount { account, change, by };
    5 = RecordProof { account, order, name, outcome, by };
    6 = Issue { request, planned_at, der, by };
    7 = RequestRenewal { cert, by };
    8 = Revoke { cert, reason, account, by };
    9 = RecordAuthorization { id, outcome, by };
    10 = AllowWorkload { workload, nodes, by };
    11 = ForbidWorkload { workload, nodes, by };
    12 = CreateTokenWith { create, options, until_revoked };
    13 = ConfirmRules { unchanged_since, by };
});

persist_struct! {
    CreateServiceToken { token, names, proven, ttl, uses, by }
    ServiceRequest { holder, names, profile, public_key, not_after, replaces }
    AccountId { token, number }
    WorkloadRule { workload, nodes, by, allowed_at, suspended_at }
    DayCount { from, count }
    TokenOptions { ranges, has_secret_url }
    ServiceToken { token, names, proven, created_at, expires_at, uses, used, revoked_at, by }
    ServiceAccount { id, public_key, contacts, created_at, deactivated_at, day_from, day_count }
    NameProof { account, name, valid_until, failures }
    FailedProof { order, at, why }
    AuthorizationId { account, order, expires_at, name }
    ServiceIssuer { manager, key_hash, der, not_after, active, added_at }
    ServiceCert {
        cert, holder, names, der, issued_at, not_after, key_hash, renew_by, renewal_requested_at, replaced_by,
        revoked,
    }
}

persist_enum!(AccountChange, "change of an account" { 1 = Key(key); 2 = Contacts(contacts); 3 = Deactivate; });
persist_enum!(ProofOutcome, "outcome of a proof" { 1 = Proven { until }; 2 = Failed { why }; });
persist_enum!(AuthorizationOutcome, "outcome of an authorization" {
    1 = Proven { challenge, until };
    2 = Failed { challenge, problem, why };
    3 = Deactivated;
});
persist_enum!(ServiceProfile, "profile" { 1 = Server; 2 = Mutual; 3 = Short; 4 = Client; });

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

fn field(value: &impl Persist) -> impl Fn(&mut Writer) {
    |out| value.write(out)
}

persist_enum!(ServiceReply, "reply about services" {
    1 = TokenCreated { token, expires_at };
    2 = IssuerAdded { key_hash };
    3 = Account { account, created };
    4 = ProofRecorded;
    5 = Issued { cert, der, existing };
    6 = RenewalRequested { cert };
    7 = Revoked { cert, revision };
    8 = RulesChanged { revision };
});

persist_enum!(ServiceRefusal, "refusal about services" {
    1 = UnknownAccount { account };
    2 = AccountEnded { account, at };
    3 = KeyInUse { account };
    4 = TokenClosed { token, why };
    5 = NameNotPermitted { name, permitted };
    6 = NotProven { name };
    7 = KeyRevoked;
    8 = OrderClosed;
    9 = TooManyRecords { account, again_at };
    10 = AccountSuspended { account, since };
    11 = ProfileNotPermitted { profile, permitted };
    12 = NameNotOwn { name, node, own };
    13 = WorkloadNotAllowed { workload, node, is_suspended };
    14 = TooManyDependents { node, again_at };
    15 = UnknownRule { workload, known };
    16 = NameNeedsAdmin { name };
    17 = NameWithdrawn { name, node };
    18 = WorkloadWithdrawn { workload, node };
});

persist_enum!(ServiceEvent, "event about services" {
    1 = TokenCreated { token, names, proven };
    2 = IssuerAdded { fingerprint };
    3 = AccountCreated { token, account };
    4 = AccountChanged { account };
    5 = AccountDeactivated { account };
    6 = NameChecked { account, name, proven };
    7 = CertIssued { holder, name, cert };
    8 = RenewalRequested { cert };
    9 = CertRevoked { cert, account, reason };
    10 = AuthorizationDecided { account, name, outcome };
    11 = WorkloadAllowed { workload, nodes };
    12 = WorkloadForbidden { workload, nodes };
    13 = TokenCreatedWith { token, names, proven, options, until_revoked };
    14 = RulesConfirmed { unchanged_since };
});

impl Persist for OrderId {
    fn write(&self, out: &mut Writer) {
        out.raw(&self.0);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(OrderId(from.array("an order's id")?))
    }
}

documents! {
    AccountId = 0x40;
    ServiceToken = 0x41;
    ServiceAccount = 0x42;
    NameProof = 0x43;
    ServiceIssuer = 0x44;
    ServiceCert = 0x45;
    AuthorizationId = 0x46;
    AuthorizationOutcome = 0x47;
    WorkloadRule = 0x48;
    DayCount = 0x49;
    TokenOptions = 0x4a;
}
