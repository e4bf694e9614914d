//! The persisted encoding of everything that needs the feature `life-cycle`. Tags are never reused.

use certus_pki::{IssuerRef, KeyType};

use super::{Malformed, Persist, Reader, Writer, documents, persist_enum, persist_struct};
use crate::command::{BeginGeneration, LifeCycleCommand, RuleRequest};
use crate::record::{
    Absence, Absences, AddressClaims, Addresses, Admission, Block, BlockTarget, Cause, ChainRoot, Compromise,
    Incident, IssuerCert, IssuerEnd, LifeCycleEvent, LifeCycleState, LoginClient, LostId, NameSource,
    OpenTask, Origin, RootPlace, RootSignature, RootSignatures, RuleRecord, Selection, SharedKey, Since,
    Suspendable, Suspension, Task, Terms, TimeCorrection, TokenSubject, UsedToken, Webhook,
};

persist_enum!(LifeCycleCommand, "command of the life cycle" {
    1 = BeginGeneration(begin);
    2 = RetireIssuer { issuer, by };
    3 = DisownIssuer { issuer, by };
    4 = ReportCompromise { node, salt, cert, by };
    5 = ReportOperator { node, by };
    6 = Confirm { account, unchanged_since, by };
    7 = Forget { node, by };
    8 = Readmit(create);
    9 = SetTerms { token, terms, names, by };
    10 = SetSettings { settings, operator_lifetime, key_type, by };
    11 = RevokeAll { selection, reason, by };
    12 = RenewAll { selection, by };
    13 = FinishSoon { signing, by };
    14 = SetTermsAndRanges { token, terms, names, ranges, by };
    15 = SetWebhook { sealed, by };
    16 = SetNodeSubject { has_role, by };
    20 = RecordRefusal { call, why, by };
    21 = RefuseApproval { node, key, by };
    30 = RecordChain { chain, grant, by };
    31 = RevokeChain { chain, reason, by };
    32 = ConfirmKept { revocations, distrusted, by };
    33 = RecordBackup { by };
    40 = SetRule { rule, replace, by };
    41 = RemoveRule { name, revoke, by };
    42 = ConfirmRules { unchanged_since, by };
    43 = AdmitByRule { request, planned_at, der, by };
    44 = HandOver { create, subject };
    50 = SetRootSignature { signature, by };
    51 = PlaceRoot { place, by };
    52 = AbandonIssuer { issuer, signs_lists, by };
    53 = ExpireSignatures { by };
    70 = HoldRoot { root, is_held, by };
    71 = RecordFollowers { root, workers, by };
    80 = Block { target, reason, message, by };
    81 = Unblock { target, by };
    82 = RecordAddresses { subject, addresses, by };
    83 = ConfirmIncidents { kind, incidents, unchanged_since, by };
    85 = BlockAddress { address, required, reason, message, by };
    86 = RecordLogin { subject, shown, absence, by_claim, by };
    87 = RecordNameSource { source, by };
    90 = RecoverWithdrawal { entry, reporter, salt, by };
    91 = RecordWitness { witness, receipts, by };
    92 = ApproveRestore { by };
    93 = BeginDrill { by };
    94 = HoldOperators { except, by };
    95 = RecordReport { node, revocations, distrusted, by };
    97 = MarkUnconfirmed { after, since, by };
    98 = ConfirmKeptWithSalt { revocations, distrusted, salt, by };
    100 = SetTimeBack { from, by };
    101 = EndStep { name, skip, by };
    102 = DoubtRoot { by };
    120 = ConfirmRenewal { node, cert, by };
    121 = ShareIssuerKey { issuer, key_sealed, beside, by };
    122 = DistrustIssuer { issuer, by };
});

/// The tags of [`LifeCycleCommand::SetTimeBack`] in a command.
pub(super) const SET_TIME_BACK: [u8; 2] = [90, 100];

persist_enum!(LifeCycleEvent, "event of the life cycle" {
    1 = IssuerEnded { issuer, distrusted };
    2 = CompromiseReported { node };
    3 = AccountsConfirmed { account, unchanged_since };
    4 = Forgotten { node };
    5 = TermsChanged { token, terms, names };
    6 = SettingsChanged { leaf_lifetime, issuer_lifetime, operator_lifetime, key_type };
    7 = AllRevoked { selection, reason, certs };
    8 = AllAskedToRenew { selection };
    9 = FinishRequested { root };
    10 = TermsAndRangesChanged { token, terms, names, ranges };
    11 = WebhookChanged { is_set };
    12 = NodeSubjectSet { has_role };
    20 = CallRefused { call, why };
    21 = ApprovalRefused { node, key };
    22 = TokenCreated { token, role, id, grant, uses, replace, names };
    30 = ChainRecorded { subject, serial, grant };
    31 = ChainRevoked { subject, serial, reason };
    32 = KeptConfirmed { revocations, issuers };
    33 = BackupMade;
    40 = RuleSet { rule };
    41 = RuleRemoved { name, revoke };
    42 = RulesConfirmed { unchanged_since };
    43 = AdmittedByRule { node, rule, subject, serial, is_renewal };
    44 = HandOverAllowed { token, subject };
    45 = HandedOver { node, subject };
    50 = RootSigned { root, signer, serial };
    51 = RootSignatureRemoved;
    52 = RootPlaced { place };
    53 = IssuerAbandoned { issuer };
    54 = SignatureValidityChanged;
    70 = RootHeld { root, is_held };
    71 = RootFollowed { root, workers };
    80 = Blocked { target, reason, message };
    81 = BlockEnded { block };
    82 = AddressesRecorded { subject, addresses };
    83 = IncidentsConfirmed { kind, incidents, unchanged_since };
    84 = UnblockRequested { target };
    87 = NameSourceRecorded { source };
    90 = WithdrawalRecovered { entry, reporter };
    91 = WitnessRecorded { node, receipts };
    92 = RestoreApproved;
    93 = DrillBegun;
    94 = OperatorsHeld { except };
    95 = AdminConfirmed { node };
    96 = ReportRecorded { node, withdrawals };
    97 = DataUnconfirmed { after, since };
    100 = TimeSetBack { from };
    101 = StepEnded { name, is_skipped };
    102 = RootDoubted;
    121 = IssuerKeyShared { issuer };
});

persist_enum!(Cause, "cause of a task" {
    1 = Manager(id);
    2 = Operator(id);
    3 = Root;
    4 = Rotation(root);
    5 = Restore;
    6 = Recovery;
    7 = Clock;
    8 = Signature;
    9 = Issuer;
});

persist_enum!(Task, "task" {
    1 = StopLost(managers);
    2 = CheckManagers;
    3 = ReplaceRoot;
    4 = JudgeRoot;
    5 = SignList;
    6 = Review;
    7 = RepeatLost;
    8 = RepeatMistimed;
    9 = RootFiles;
    10 = Urls;
    11 = Pods;
    12 = Rejoin { id, address };
    13 = Operators(operators);
    14 = Tokens;
    15 = Webhook;
    16 = TakeOffline;
    17 = Backup;
    18 = OldBackups;
    19 = RevokeSignatures;
    20 = LostWorkers;
    21 = Unblocked(node);
});

persist_enum!(Selection, "selection" { 1 = Token(token); 2 = Account(account); 3 = Services; });
persist_enum!(BlockTarget, "target of a block" { 1 = Id(node); 2 = Subject(subject); 3 = Address(address); });

persist_enum!(Suspendable, "kind of credentials" { 1 = Accounts; 2 = WorkloadRules; 3 = AdmissionRules; });

persist_struct! {
    BeginGeneration { backup_made_at, generation, by }
    LifeCycleState { operator_lifetime, key_type, longest_lifetime, salts }
    Terms { leaf_lifetime, forget_after, profiles }
    IssuerEnd { at, distrusted }
    IssuerCert { root_id, serial, not_after }
    Compromise { at, is_complete, tokens, operators }
    Since { at }
    Origin { token, replaces }
    ChainRoot { root_id }
    Webhook { sealed, set_at, by }
    RuleRecord { rule, version, by, set_at, suspended_at }
    TokenSubject { issuer, sub }
    Admission { rule, subject, is_released }
    UsedToken { cert }
    LostId { node, subject }
    RootSignature { root, path, not_after, room, limits_names }
    RootSignatures { installed, removed }
    RootPlace { root, uri }
    SharedKey { sealed }
    RuleRequest { rule, subject, token, token_expires_at, node, names, public_key, from }
    Addresses { subject, all }
    LoginClient { issuer, id, scopes }
    NameSource { client, claims, is_presumed }
    Absence { client, claims }
    Absences { subject, all }
    Incident { number, name, at, audit }
    Suspension { incident, confirmed }
    TimeCorrection { from, to, audit }
    OpenTask { task, cause, since }
}

impl Persist for KeyType {
    fn write(&self, out: &mut Writer) {
        match self {
            KeyType::P256 => out.byte(1),
            KeyType::P384 => out.byte(2),
            KeyType::Ed25519 => out.byte(3),
            KeyType::Rsa(bits) => {
                out.byte(4);
                bits.write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match from.byte("a key type")? {
            1 => Ok(KeyType::P256),
            2 => Ok(KeyType::P384),
            3 => Ok(KeyType::Ed25519),
            4 => Ok(KeyType::Rsa(u16::read(from)?)),
            actual => Err(Malformed::UnknownTag { what: "key type", actual }),
        }
    }
}

documents! {
    LifeCycleState = 0x50;
    Terms = 0x51;
    IssuerEnd = 0x52;
    IssuerCert = 0x53;
    Compromise = 0x54;
    Since = 0x55;
    Origin = 0x56;
    ChainRoot = 0x57;
    Webhook = 0x58;
    RuleRecord = 0x59;
    Admission = 0x5a;
    UsedToken = 0x5b;
    RootSignatures = 0x5c;
    RootPlace = 0x5d;
    IssuerRef = 0x60;
    Block = 0x61;
    Addresses = 0x62;
    Incident = 0x63;
    Suspension = 0x64;
    TimeCorrection = 0x6a;
    OpenTask = 0x6b;
    TokenSubject = 0x6c;
    LostId = 0x6d;
    AddressClaims = 0x6e;
    NameSource = 0x6f;
    Absences = 0x70;
    SharedKey = 0x74;
}

/// Each set of claims, in the order of its tag. The first tag is 1.
const CLAIM_SETS: [AddressClaims; 8] = [
    AddressClaims::NONE,
    AddressClaims::EMAIL,
    AddressClaims::ALL,
    AddressClaims::USER_NAMES,
    AddressClaims::PREFERRED_USERNAME,
    AddressClaims::UPN,
    AddressClaims::EMAIL.with(AddressClaims::PREFERRED_USERNAME),
    AddressClaims::EMAIL.with(AddressClaims::UPN),
];

impl Persist for AddressClaims {
    fn write(&self, out: &mut Writer) {
        let (tag, _) = (1..).zip(CLAIM_SETS).find(|(_, set)| set == self).expect("each set has a tag");
        out.byte(tag);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let what = "set of claims";
        let actual = from.byte(what)?;
        let found = (1..).zip(CLAIM_SETS).find(|(tag, _)| *tag == actual);
        found.map(|(_, set)| set).ok_or(Malformed::UnknownTag { what, actual })
    }
}

/// The last byte has both `is_person` and `required`: only the block of an address requires anything, and it is always for a person.
impl Persist for Block {
    fn write(&self, out: &mut Writer) {
        self.target.write(out);
        self.by.write(out);
        self.at.write(out);
        self.reason.write(out);
        self.message.write(out);
        self.subjects.write(out);
        match self.required {
            AddressClaims::NONE | AddressClaims::ALL => self.is_person.write(out),
            some => some.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (target, by, at) = (Persist::read(from)?, Persist::read(from)?, Persist::read(from)?);
        let (reason, message, subjects) = (Persist::read(from)?, Persist::read(from)?, Persist::read(from)?);
        let what = "party of a block";
        let (is_person, required) = match (from.byte(what)?, &target) {
            (1, BlockTarget::Address(_)) => (true, AddressClaims::ALL),
            (tag @ (2 | 4..), BlockTarget::Address(_)) => (true, Persist::read(&mut Reader::new(&[tag]))?),
            (tag @ (0 | 1), _) => (tag == 1, AddressClaims::NONE),
            (actual, _) => return Err(Malformed::UnknownTag { what, actual }),
        };
        Ok(Block { target, by, at, reason, message, subjects, is_person, required })
    }
}
