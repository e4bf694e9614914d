//! The encoding of votes, log ids, memberships and entries.
//!
//! The commands inside a batch are encoded by the machine. See [`super::binary_format`] for the layout.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;

use super::binary_format::{
    DecodeError, KIND_BATCH, KIND_BLANK, KIND_LOG_ID, KIND_MEMBERSHIP, KIND_STORED_MEMBERSHIP, KIND_VOTE,
    Reader, Writer,
};
use super::types::{Batch, Entry, LogId, Member, MemberId, Membership, StoredMembership, Vote, log_id};

pub(super) fn encode_vote(vote: &Vote) -> Vec<u8> {
    let mut out = Writer::new(KIND_VOTE);
    out.vote(vote);
    out.0
}

pub(super) fn decode_vote(bytes: &[u8]) -> Result<Vote, DecodeError> {
    let mut input = Reader::new("a vote", bytes);
    input.head(&[KIND_VOTE], "1")?;
    let vote = input.vote()?;
    input.end()?;
    Ok(vote)
}

pub(super) fn encode_log_id(id: &LogId) -> Vec<u8> {
    let mut out = Writer::new(KIND_LOG_ID);
    out.log_id(id);
    out.0
}

pub(super) fn decode_log_id(bytes: &[u8]) -> Result<LogId, DecodeError> {
    let mut input = Reader::new("a log id", bytes);
    input.head(&[KIND_LOG_ID], "2")?;
    let id = input.log_id()?;
    input.end()?;
    Ok(id)
}

pub(super) fn encode_stored_membership(stored: &StoredMembership) -> Vec<u8> {
    let mut out = Writer::new(KIND_STORED_MEMBERSHIP);
    out.optional_log_id(stored.log_id().as_ref());
    out.membership(stored.membership());
    out.0
}

pub(super) fn decode_stored_membership(bytes: &[u8]) -> Result<StoredMembership, DecodeError> {
    let mut input = Reader::new("a stored membership", bytes);
    input.head(&[KIND_STORED_MEMBERSHIP], "3")?;
    let id = input.optional_log_id()?;
    let membership = input.membership()?;
    input.end()?;
    Ok(StoredMembership::new(id, membership))
}

pub(super) fn encode_entry(entry: &Entry) -> Vec<u8> {
    let kind = match &entry.payload {
        EntryPayload::Blank => KIND_BLANK,
        EntryPayload::Normal(_) => KIND_BATCH,
        EntryPayload::Membership(_) => KIND_MEMBERSHIP,
    };
    let mut out = Writer::new(kind);
    out.log_id(&entry.log_id);
    match &entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(batch) => {
            out.u64(batch.at.cast_unsigned());
            out.length(batch.commands.len());
            for command in &batch.commands {
                out.bytes(command);
            }
        }
        EntryPayload::Membership(membership) => out.membership(membership),
    }
    out.0
}

pub(super) fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    let mut input = Reader::new("a log entry", bytes);
    let kind = input.head(&[KIND_BLANK, KIND_BATCH, KIND_MEMBERSHIP], "4, 5 or 6")?;
    let log_id = input.log_id()?;
    let payload = match kind {
        KIND_BATCH => {
            let at = input.u64()?.cast_signed();
            let count = input.length()?;
            let mut commands = Vec::new();
            for _ in 0..count {
                commands.push(input.bytes()?.to_vec());
            }
            EntryPayload::Normal(Batch { at, commands })
        }
        KIND_MEMBERSHIP => EntryPayload::Membership(input.membership()?),
        _ => EntryPayload::Blank,
    };
    input.end()?;
    Ok(Entry { log_id, payload })
}

/// Returns the log id of an entry, without its payload.
pub(super) fn decode_entry_log_id(bytes: &[u8]) -> Result<LogId, DecodeError> {
    let mut input = Reader::new("a log entry", bytes);
    input.head(&[KIND_BLANK, KIND_BATCH, KIND_MEMBERSHIP], "4, 5 or 6")?;
    input.log_id()
}

impl Writer {
    pub(super) fn vote(&mut self, vote: &Vote) {
        self.u64(vote.leader_id.term);
        self.u64(vote.leader_id.node_id);
        self.u8(u8::from(vote.committed));
    }

    fn log_id(&mut self, id: &LogId) {
        self.u64(id.leader_id.term);
        self.u64(id.leader_id.node_id);
        self.u64(id.index);
    }

    pub(super) fn optional_log_id(&mut self, id: Option<&LogId>) {
        match id {
            None => self.u8(0),
            Some(id) => {
                self.u8(1);
                self.log_id(id);
            }
        }
    }

    pub(super) fn membership(&mut self, membership: &Membership) {
        let configs = membership.get_joint_config();
        self.length(configs.len());
        for config in configs {
            self.length(config.len());
            config.iter().for_each(|id| self.u64(*id));
        }
        let nodes: Vec<_> = membership.nodes().collect();
        self.length(nodes.len());
        for (id, member) in nodes {
            self.u64(*id);
            self.bytes(member.address.as_bytes());
        }
    }
}

impl Reader<'_> {
    pub(super) fn vote(&mut self) -> Result<Vote, DecodeError> {
        let term = self.u64()?;
        let member = self.u64()?;
        let committed = self.u8()? != 0;
        Ok(match committed {
            true => Vote::new_committed(term, member),
            false => Vote::new(term, member),
        })
    }

    pub(super) fn optional_log_id(&mut self) -> Result<Option<LogId>, DecodeError> {
        match self.u8()? {
            0 => Ok(None),
            _ => self.log_id().map(Some),
        }
    }

    fn log_id(&mut self) -> Result<LogId, DecodeError> {
        let term = self.u64()?;
        let leader = self.u64()?;
        let index = self.u64()?;
        Ok(log_id(term, leader, index))
    }

    pub(super) fn membership(&mut self) -> Result<Membership, DecodeError> {
        let mut configs = Vec::new();
        for _ in 0..self.length()? {
            let mut config = BTreeSet::<MemberId>::new();
            for _ in 0..self.length()? {
                config.insert(self.u64()?);
            }
            configs.push(config);
        }
        let mut nodes = BTreeMap::new();
        for _ in 0..self.length()? {
            let id = self.u64()?;
            nodes.insert(id, Member::at(self.text()?));
        }
        Membership::new(configs, nodes).map_err(|missing| DecodeError::Voter { id: missing.node_id })
    }
}

#[cfg(test)]
mod tests;
