//! The groups of one shard. Groups and members are in the engine and also in memory; offsets are only in the engine.
//!
//! | key | record |
//! |---|---|
//! | `H`, `J`, `K` | the [journal](crate::journal) |
//! | `c` | the counters and holds of transactions |
//! | `g`, group | [`Head`](crate::group::Head) |
//! | `m`, group, member | [`Member`](crate::group::Member) |
//! | `o`, group, topic, partition in 4 bytes | an offset |
//! | `p`, producer id in 8 bytes | the producer's last transaction with offsets here |
//! | `r`, group, member | a reserved id |
//! | `s`, group, topic, partition, producer id | an offset of an open transaction |
//! | `t` | the shard's time |
//! | `x`, transactional id | its producer and its newest transaction |
//! | `y`, transactional id, topic, serial in 8 bytes, partition | a participant |
//!
//! Each name has its length in 2 bytes before it. Numbers in keys are big-endian, and records are protocol buffers.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorate_core::{Mutants, SortedMap, SortedSet};
use quorate_engine::{AnyEngine, EngineError};
use quorate_multiraft::model::{Stop, Table};

use crate::entry::Timeout;
use crate::group::{Group, Member, Members};
use crate::journal::Journal;
use crate::limits::{self, GROUP_BYTES_MAX, SHARD_BYTES_MAX};
use crate::transactions::ids::Ids;
use crate::transactions::staged::Stakes;
use crate::{Command, Listing, Phase, Refusal, Reply, Request};

pub(crate) const HEAD: u8 = b'g';
const MEMBER: u8 = b'm';
pub(crate) const OFFSET: u8 = b'o';
const RESERVED: u8 = b'r';
pub(crate) const STAKE: u8 = b'p';
pub(crate) const STAGED: u8 = b's';
pub(crate) const TRANSACTOR: u8 = b'x';
pub(crate) const PARTICIPANT: u8 = b'y';
pub(crate) const COUNTERS_KEY: &[u8] = b"c";
const TIME_KEY: &[u8] = b"t";

pub(crate) struct Store {
    pub(crate) table: Table,
    pub(crate) groups: SortedMap<String, Group>,
    pub(crate) ids: Ids,
    pub(crate) stakes: Stakes,
    pub(crate) journal: Journal,
    /// For how long the shard has had leaders. No wall clock counts, so a wrong one expires nothing.
    pub(crate) now_ms: u64,
    /// The groups that have changed, for the leader's timers. It is none until they run.
    pub(crate) changed: Option<SortedSet<String>>,
    pub(crate) mutants: Mutants,
    /// What the groups count towards [`SHARD_BYTES_MAX`].
    pub(crate) bytes: usize,
    /// The limit of the entry that is being applied.
    pub(crate) members_max: usize,
    /// Stands in for a group that does not exist.
    absent: Group,
}

impl Store {
    /// A store that is yet to be [loaded](Store::load).
    pub(crate) fn new(engine: AnyEngine, mutants: Mutants) -> Self {
        Store {
            table: Table::new(engine),
            groups: SortedMap::new(),
            ids: Ids::default(),
            stakes: Stakes::default(),
            journal: Journal::default(),
            now_ms: 0,
            changed: None,
            mutants,
            bytes: 0,
            members_max: limits::EARLIER_MEMBERS_MAX,
            absent: Group::default(),
        }
    }

    pub(crate) fn load(&mut self) -> Result<(), Stop> {
        (self.groups, self.changed) = (SortedMap::new(), None);
        self.table.load()?;
        self.journal = Journal::load(&self.table)?;
        self.now_ms = self.table.get(TIME_KEY)?.map_or(Ok(0), |it| decode(&it))?;
        for (key, record) in self.table.scan(&[HEAD])? {
            let group = Group { head: decode(&record)?, ..Group::default() };
            self.groups.insert(take_name(&mut &key[1..])?, group);
        }
        for kind in [MEMBER, RESERVED] {
            for (key, record) in self.table.scan(&[kind])? {
                let mut names = &key[1..];
                let group = self.groups.get_mut(&take_name(&mut names)?);
                let group = group.ok_or_else(|| damaged("a member has no group"))?;
                let members = if kind == MEMBER { &mut group.members } else { &mut group.reserved };
                members.insert(take_name(&mut names)?, Arc::new(decode(&record)?));
            }
        }
        self.bytes = self.groups.iter().map(|(id, group)| group.bytes(id)).sum();
        (self.ids, self.stakes) = (Ids::load(&self.table)?, Stakes::load(&self.table)?);
        Ok(())
    }

    /// A group. One that does not exist has no members.
    pub(crate) fn group(&self, id: &str) -> &Group {
        self.groups.get(id).unwrap_or(&self.absent)
    }

    /// Executes a command or a timeout at a time. After an error nothing has changed.
    pub(crate) fn at<T>(
        &mut self,
        now_ms: u64,
        execute: impl FnOnce(&mut Self) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let before = self.now_ms;
        self.now_ms = before.max(now_ms);
        let result = execute(self).inspect_err(|_| self.now_ms = before)?;
        if self.now_ms > before {
            self.table.set(TIME_KEY.into(), Some(self.now_ms.encode_to_vec().into()));
        }
        Ok(result)
    }

    pub(crate) fn execute(&mut self, request: Request) -> Result<Reply, EngineError> {
        if let Err(refusal) = limits::check(&request) {
            return Ok(Reply::Refused(refusal));
        }
        let (id, mutants, members_max) = (request.group.as_str(), self.mutants, self.members_max);
        match request.command {
            Command::Join(join) => Ok(self.change(id, Refusal::GROUP_MAX_SIZE_REACHED, |group| {
                group.join(*join, members_max)
            })),
            Command::Sync(sync) => {
                Ok(self.change(id, Refusal::MESSAGE_TOO_LARGE, |group| group.sync(sync, mutants)))
            }
            Command::Beat(beat) if beat.version.is_some() => {
                Ok(self.change(id, Refusal::GROUP_MAX_SIZE_REACHED, |group| {
                    group.beat(&beat, members_max, mutants)
                }))
            }
            Command::Leave(leave) if leave.members.len() > members_max => {
                Ok(Reply::Refused(Refusal::INVALID_REQUEST))
            }
            Command::Leave(leave) => Ok(self.shrink(id, |group| group.leave(&leave))),
            Command::Commit(commit) => self.commit_offsets(id, commit),
            Command::DeleteOffsets(delete) => self.delete_offsets(id, &delete.partitions),
            Command::Delete(()) => match self.groups.get(id).map(Group::phase) {
                None => Ok(Reply::Refused(Refusal::GROUP_ID_NOT_FOUND)),
                Some(Phase::Empty) => self.delete(id).map(Reply::Done),
                Some(_) => Ok(Reply::Refused(Refusal::NON_EMPTY_GROUP)),
            },
            Command::Retract(retract) => self.retract(retract),
            Command::Init(init) => Ok(self.init_producer(id, init).into()),
            Command::Enlist(enlist) => Ok(self.enlist(id, enlist).into()),
            Command::End(end) => Ok(self.end_transaction(id, end).into()),
            Command::Complete(ticket) => Ok(self.complete(id, ticket).into()),
            Command::Stage(stage) => self.stage(id, *stage),
            Command::Settle(verdict) => self.settle(verdict).map(Reply::Done),
            Command::Recall(ticket) => Ok(self.stakes.recall(ticket)),
            Command::Confirm(verdict) => Ok(self.confirm(id, verdict).into()),
            Command::Hold(hold) => Ok(self.hold(hold).into()),
            _ => self.read(&request),
        }
    }

    pub(crate) fn read(&self, request: &Request) -> Result<Reply, EngineError> {
        let (id, group) = (&request.group, self.group(&request.group));
        Ok(Reply::from(match &request.command {
            Command::Heartbeat(membership) => group.heartbeat(membership),
            Command::AwaitJoin(who) => group.joined(who),
            Command::AwaitAssignment(membership) => group.assigned(membership),
            Command::Beat(beat) => group.try_beat(beat, self.mutants).map(Reply::Standing),
            Command::Survey(who) => Ok(Reply::Survey(group.survey(&who.member))),
            Command::Fetch(fetch) => match group.check_reader(fetch.reader.as_ref()) {
                Ok(()) => Ok(Reply::Offsets(self.fetch_offsets(id, &fetch.topics)?)),
                Err(refusal) => Err(refusal),
            },
            Command::Describe(()) if self.groups.contains_key(id) => {
                Ok(Reply::Description(group.describe(id)))
            }
            Command::Describe(()) => Err(Refusal::GROUP_ID_NOT_FOUND),
            Command::List(()) => {
                let groups = self.groups.iter().map(|(id, group)| group.summary(id)).collect();
                Ok(Reply::Listing(Listing { groups }))
            }
            Command::ReadJournal(read) => Ok(self.read_journal(read)?),
            Command::Verify(enlist) => self.ids.verify(id, enlist),
            Command::Inquire(ticket) => Ok(self.ids.inquire(*ticket)),
            Command::DescribeTransaction(()) => self.ids.describe(id),
            Command::ListTransactions(()) => Ok(self.ids.list()),
            _ => Err(Refusal::INVALID_REQUEST),
        }))
    }

    pub(crate) fn time_out(&mut self, id: &str, timeout: Timeout) -> Result<(), EngineError> {
        match timeout {
            Timeout::Session(member) => self.shrink(id, |group| group.end_session(&member)),
            Timeout::Join(generation) => self.shrink(id, |group| group.end_joining(generation)),
            Timeout::Sync(generation) => self.shrink(id, |group| group.end_syncing(generation)),
            Timeout::Revocation(late) => self.shrink(id, |group| group.end_revocation(&late)),
            Timeout::Offsets(retention_ms) => self.expire_offsets(id, retention_ms)?,
            Timeout::Tick(()) => {}
            Timeout::Transaction(ticket) => self.time_out_transaction(id, ticket),
            Timeout::Idle(retention_ms) => {
                self.expire_ids(retention_ms);
                self.expire_stakes();
            }
        }
        Ok(())
    }

    /// Removes the members of all groups.
    pub(crate) fn dismiss_all(&mut self) {
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.shrink(&id, Group::dismiss);
        }
    }

    /// Changes a group or creates it, unless that is refused or would exceed a limit.
    pub(crate) fn change(
        &mut self,
        id: &str,
        too_large: Refusal,
        change: impl FnOnce(&mut Group) -> Result<Reply, Refusal>,
    ) -> Reply {
        let mut group = self.group(id).clone();
        let reply = match change(&mut group) {
            Ok(reply) => reply,
            Err(refusal) => return Reply::Refused(refusal),
        };
        let (before, after) = (self.groups.get(id).map_or(0, |it| it.bytes(id)), group.bytes(id));
        let is_over = after > GROUP_BYTES_MAX || self.bytes - before + after > SHARD_BYTES_MAX;
        if after > before && is_over {
            return Reply::Refused(too_large);
        }
        self.replace(id, Some(group));
        reply
    }

    /// Changes a group in a way that no limit may prevent. It creates none.
    pub(crate) fn shrink<T>(&mut self, id: &str, change: impl FnOnce(&mut Group) -> T) -> T {
        let mut group = self.group(id).clone();
        let result = change(&mut group);
        if self.groups.contains_key(id) {
            self.replace(id, Some(group));
        }
        result
    }

    fn delete(&mut self, id: &str) -> Result<(), EngineError> {
        let staged = self.staged(id)?.into_keys();
        for key in self.table.scan(&key(OFFSET, &[id]))?.into_keys().chain(staged) {
            self.set_offset(key, None);
        }
        self.replace(id, None);
        Ok(())
    }

    /// Writes the records in which a group differs from the present one.
    pub(crate) fn replace(&mut self, id: &str, mut new: Option<Group>) {
        let old = self.groups.remove(id);
        let has_members = |group: &Group| !group.members.is_empty();
        if let Some(group) = new.as_mut().filter(|it| !has_members(it))
            && old.as_ref().is_some_and(has_members)
        {
            group.head.emptied_at_ms = self.now_ms;
        }
        self.journal.note_group(id, old.as_ref(), new.as_ref());
        let head = new.as_ref().map(|it| &it.head);
        if head != old.as_ref().map(|it| &it.head) {
            self.table.set(key(HEAD, &[id]).into(), head.map(|it| it.encode_to_vec().into()));
        }
        let absent = Group::default();
        let (from, to) = (old.as_ref().unwrap_or(&absent), new.as_ref().unwrap_or(&absent));
        self.write_members(MEMBER, id, &from.members, &to.members);
        self.write_members(RESERVED, id, &from.reserved, &to.reserved);
        self.bytes -= old.map_or(0, |it| it.bytes(id));
        if let Some(group) = new {
            self.bytes += group.bytes(id);
            self.groups.insert(id.into(), group);
        }
        if let Some(changed) = &mut self.changed {
            changed.insert(id.into());
        }
    }

    fn write_members(&mut self, kind: u8, group: &str, old: &Members, new: &Members) {
        for id in old.keys().filter(|id| !new.contains_key(*id)) {
            self.table.set(key(kind, &[group, id]).into(), None);
        }
        for (id, member) in new {
            if !old.get(id).is_some_and(|old| Arc::ptr_eq(old, member)) {
                let record = match self.mutants.has("keeps_assignments_only_in_memory") {
                    true => {
                        Member { assignment: Bytes::new(), ..(**member).clone() }.encode_to_vec()
                    }
                    false => member.encode_to_vec(),
                };
                self.table.set(key(kind, &[group, id]).into(), Some(record.into()));
            }
        }
    }
}

/// A key, or the beginning of one. The names must be within [`limits::NAME_BYTES_MAX`].
pub(crate) fn key(kind: u8, names: &[&str]) -> Vec<u8> {
    let mut key = vec![kind];
    for name in names {
        key.put_u16(name.len() as u16);
        key.put_slice(name.as_bytes());
    }
    key
}

pub(crate) fn take_name(key: &mut &[u8]) -> Result<String, EngineError> {
    let name = key.try_get_u16().ok().and_then(|length| key.split_off(..length.into()));
    name.and_then(|it| String::from_utf8(it.into()).ok()).ok_or_else(|| damaged("a key is invalid"))
}

pub(crate) fn decode<T: Message + Default>(record: &[u8]) -> Result<T, EngineError> {
    T::decode(record).map_err(|error| damaged(&error.to_string()))
}

pub(crate) fn damaged(why: &str) -> EngineError {
    EngineError::Corrupt { what: "a record of a Kafka coordinator".into(), why: why.into() }
}
