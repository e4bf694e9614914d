//! The persisted encoding of commands, replies and refusals. Tags are never reused.

use super::{Document, Malformed, Persist, Reader, Writer, persist_enum, persist_struct};
use crate::command::{
    AdoptCa, Amendment, Command, CreateToken, Genesis, Issued, JoinRequest, RegisterManager, RenewRequest,
    Reply, RotateRoot, Settings, Target, UnrecordedCert,
};
use crate::record::TokenName;
use crate::refusal::{Refusal, RenewalDenied, RuleRefusal};

persist_enum!(Command, "command" {
    1 = Genesis(genesis);
    2 = CreateToken(token);
    3 = RevokeToken { token, by };
    4 = Admit { request, planned_at, der };
    5 = Renew { request, planned_at, der };
    6 = Revoke { target, reason, by };
    7 = Direct { node, directive, by };
    8 = AddIssuer { der, by };
    9 = RegisterManager(registration);
    10 = SetManagerAddress { node, address };
    11 = Promote { node, by };
    12 = RemoveManager { node, compromised, by };
    13 = DistrustIssuers { member, by };
    30 = TakeRootOffline { root, by };
    31 = BringRootOnline { root, key_sealed, by };
    40 = RotateRoot(rotate);
    41 = FinishRootRotation { signing, by };
    42 = UndoRootRotation { signing, by };
    45 = AdoptCa(adopt);
    46 = DistrustAdoptedCa { by };
    47 = SetPolicy { policy, by };
    48 = SetGrant { node, grant, by };
    49 = SetPublicUrl { url, by };
    50 = Restore { made_at, by };
    51 = Recover { by };
    52 = RevokeUnrecorded { cert, reason, by };
    53 = Resume { by };
    54 = AdoptIssuer { issuer, by };
    60 = UseFeature { feature, members, by };
    61 = RegisterManagerWithFeatures { registration, features };
    80 = Service(command);
    90 = LifeCycle(command);
    91 = Amend { amendment, by };
});

persist_enum!(Amendment, "amendment" {
    1 = Policy { recover_within, forget_after };
    2 = Settings { leaf_lifetime, issuer_lifetime, operator_lifetime, key_type };
    3 = Terms { token, leaf_lifetime, forget_after, profiles, added, removed };
    4 = Rule { rule, version };
});

persist_enum!(TokenName, "name of a token" { 1 = San(name); 2 = Range(range); });

persist_struct! {
    Settings { leaf_lifetime, issuer_lifetime }
    Genesis {
        cluster, settings, root_der, root_key_sealed, issuer_der, manager_der, operator_der, generation,
    }
    CreateToken { secret_hash, root, role, id, sans, ttl, uses, replace, grant, by }
    JoinRequest { secret_hash, role, id, public_key }
    RenewRequest { node, from, public_key }
    Issued { node, cert, der, existing }
    RegisterManager { node, address, issuer_der, voter, by }
    UnrecordedCert { cert, node, key_hash, not_after }
    AdoptCa { root_der, cross, certs, by }
    RotateRoot { replaces, root_der, key_sealed, has_new_data_key, cross, issuers, finish_at, by }
}

persist_enum!(Target, "target" { 1 = Node(node); 2 = Cert(cert); });

persist_enum!(Reply, "reply" {
    1 = Initialised { epoch };
    2 = TokenCreated { token, expires_at };
    3 = TokenRevoked { token };
    4 = Admitted(issued);
    5 = Renewed(issued);
    6 = Revoked { node, certs, revision };
    7 = Directed { revision };
    8 = IssuerAdded { key_hash, revision };
    9 = ManagerRegistered { member, revision };
    10 = ManagerAddressSet { member };
    11 = Promoted { member };
    12 = ManagerRemoved { member, certs, revision };
    13 = IssuersDistrusted { issuers, revision };
    30 = RootTakenOffline { root };
    31 = RootBroughtOnline { root };
    40 = RootsReplaced { signing, revision, tokens };
    45 = AdoptedCertRevoked { cert, revision };
    47 = PolicyChanged;
    50 = Restored { epoch, tokens };
    51 = Recovered { epoch };
    53 = Resumed { epoch };
    60 = FeatureUsed { feature };
    80 = Service(reply);
    90 = Done { revision };
});

persist_enum!(Refusal, "refusal" {
    1 = UnknownToken { token };
    2 = TokenExpired { now, created_at, expired_at, by, role, id };
    3 = TokenUsedUp { uses, role, id };
    4 = TokenRevoked { token, at };
    5 = TokenWrongRole { expected, actual };
    6 = TokenWrongId { expected, actual };
    7 = IdInUse { node, since, key };
    8 = NotInitialised;
    9 = AlreadyInitialised { cluster, at };
    10 = UnknownNode { node };
    11 = UnknownCertificate { cert };
    12 = RenewalRefused { node, why };
    13 = IssuerTooShort { issuer_lifetime, leaf_lifetime };
    14 = SignerExpiresFirst { signer, signer_ends, signed_ends };
    15 = IssuerNotActive { actual };
    16 = RootNotActive { actual };
    17 = PlanMismatch { what, expected, actual };
    18 = StalePlan { planned_at, at };
    19 = SerialInUse { cert };
    20 = AlreadyRevoked { what, since, reason };
    21 = OutOfBounds { what, allowed, actual };
    22 = AlreadyExists { what };
    23 = NotPermitted { by, why };
    24 = LastNode { node, what };
    25 = NotAManager { node };
    40 = RootOffline { root };
    41 = RootOnline { root };
    42 = RotationState { expected, actual };
    43 = OutsideCompany { name, expected };
    60 = FeatureUnknown { node, feature };
    80 = Service(refusal);
    81 = Rule(refusal);
});

persist_enum!(RuleRefusal, "refusal about a rule" {
    1 = Unknown { name };
    2 = Exists { name };
    3 = Outdated;
    4 = Suspended { since };
    5 = TokenUsed;
    6 = NeedsToken { node };
    7 = Blocked { node, since };
    8 = OfAnother { node };
    20 = SubjectBlocked { target, since };
    21 = NotBlocked { target };
    22 = WhichIncident { open };
    30 = AwaitsApproval { since };
    31 = OriginUnknown { node };
    32 = Unconfirmed { admin };
    33 = HoldersRevoked { node, token };
});

persist_enum!(RenewalDenied, "reason" {
    1 = NodeRevoked { at, reason };
    2 = CertRevoked { at, reason };
    3 = CertExpired { not_after };
    4 = CertOfOtherNode;
    5 = OutdatedCert { newest_at };
    6 = KeyReused;
    7 = KeyRevoked { at, reason };
    50 = NotOnRecord;
});

impl Persist for Result<Reply, Refusal> {
    fn write(&self, out: &mut Writer) {
        self.is_ok().write(out);
        match self {
            Ok(reply) => reply.write(out),
            Err(refusal) => refusal.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        if bool::read(from)? { Reply::read(from).map(Ok) } else { Refusal::read(from).map(Err) }
    }
}

impl Document for Command {
    const KIND: u8 = 0x01;
}

impl Document for Reply {
    const KIND: u8 = 0x02;
}

impl Document for Refusal {
    const KIND: u8 = 0x03;
}

impl Document for Result<Reply, Refusal> {
    const KIND: u8 = 0x04;
}
