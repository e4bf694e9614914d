//! The persisted encoding of the feature `journal`. Nodes keep entries and receipts across upgrades. Tags are never reused.

use certus_pki::Epoch;

use super::{documents, persist_enum, persist_struct};
use crate::record::{
    Allowance, CertOrigin, Hold, JournalEntry, JournalHead, JournalRow, LastCommitted, Receipt, Remainder,
    Report, Restore, RevokedHolders, Withdrawal, Witness,
};

persist_enum!(Withdrawal, "withdrawal" {
    1 = Block { target, block };
    2 = Keys { node };
    3 = Grant { node, grant };
    4 = AdmissionRule { name, left };
    5 = WorkloadRule { workload, nodes, left };
    6 = Account { account, left };
    7 = Token { token, is_revoked, gives };
    8 = Settings { leaf_lifetime, operator_lifetime, recover_within, has_role };
    9 = AdoptedCa { root };
    10 = Root { signing };
    11 = RootEnded { root, is_stolen };
    12 = Issuer { issuer, had_root_key };
    13 = Revocations { slot, revocations };
    14 = Report { slot, report };
    15 = Id { node, subject, is_lost };
    16 = UserNames { source };
    17 = Signature { signature, is_installed };
    18 = SignatureRevoked { id, is_revoked };
    19 = SignaturesRemoved { epoch };
    20 = Holders { token, reason, by };
    21 = Signed { issuer, owner, certs };
});

persist_enum!(CertOrigin, "origin of a certificate" {
    1 = Token { admitted_at, token };
    2 = Rule(admission);
    3 = Program(names);
    4 = Workload(workload);
});

persist_struct! {
    Report { node, revocations, distrusted, is_listed }
    Remainder { content, incidents }
    Allowance { terms, names, ranges }
    JournalEntry { epoch, at, withdrawal }
    JournalRow { entry, position, returned_by }
    JournalHead { bytes, complete_from, revocations }
    Receipt { node, cert, issued_at, not_after, origin, generation }
    Restore { from, generation, at, data_at, is_pending, approved_revision, is_drill, former, witnesses, hold, salted, misused_by }
    LastCommitted { epoch }
    RevokedHolders { reason, by, at }
    Hold { since, restored_by, earlier_gap, confirmed, confirmed_rules }
    Witness { node, heard_at, is_complete }
}

documents! {
    JournalEntry = 0x65;
    JournalRow = 0x66;
    JournalHead = 0x67;
    Receipt = 0x68;
    Restore = 0x69;
    LastCommitted = 0x71;
    Epoch = 0x72;
    RevokedHolders = 0x73;
}

impl crate::record::AdmissionRule {
    /// Returns the hash by which an entry of the journal recognises this text.
    pub fn content(&self) -> certus_pki::Sha256 {
        let mut out = super::Writer::default();
        super::Persist::write(self, &mut out);
        certus_pki::Sha256::of(&out.into_bytes())
    }
}
