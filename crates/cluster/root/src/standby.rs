//! Root in a member of a [standby](quorate_multiraft::standby).
//!
//! Its store is a mirror of the source's, with the source's keys, users and directory. Its Raft group is the standby's own. That
//! log has the members, and a few [records](OwnRecord) that each start reads again.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_kv::auth::TokenKey;
use quorate_kv::request::Query;
use quorate_multiraft::Context;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::standby::{Fed, Feed, OwnRecord};
use quorate_raft::Index;

use crate::Root;
use crate::error::Error;
use crate::requests::reads_keys;

/// The effect of the records that a member has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnRecords {
    /// The source's key is in the archive, so tokens are signed with a key that depends on this too.
    pub secret: Option<TokenKey>,
    /// The last announcement of each member.
    pub announcements: SortedMap<NodeId, Bytes>,
}

/// What root has in a standby, beside its mirror.
#[derive(Default)]
pub(crate) struct Standby {
    records: OwnRecords,
    /// The last entry of the own log that was read.
    read: Index,
    /// The directory of the last whole point, at the standby's members; none before the first point.
    of_point: Option<Arc<Directory>>,
    /// The same with the announcements. Its version counts the changes in this process.
    pub(crate) directory: Arc<Directory>,
}

impl Standby {
    /// Whether the store has had a whole point in this process. Until then its users are not the source's.
    pub(crate) fn has_had_point(&self) -> bool {
        self.of_point.is_some()
    }

    /// Why a query is not answered, if so.
    pub(crate) fn objection(&self, query: &Query, is_stale: bool) -> Option<Error> {
        match self.has_had_point() {
            false => Some(Error::NoLeader),
            true => (reads_keys(query) && !is_stale).then_some(Error::OnlyStale),
        }
    }

    fn publish(&mut self) {
        let Some(mut next) = self.of_point.as_deref().cloned() else { return };
        next.catalog_mut().take_announcements(&mut self.records.announcements.values());
        next.version = self.directory.version;
        if next != *self.directory || next.version == 0 {
            self.directory = Arc::new(next.successor());
        }
    }
}

impl Root {
    /// Gives the mirror one step towards a restore point.
    pub fn feed(&mut self, feed: Feed, cx: &mut Context<'_>) -> Fed {
        let fed = self.replica.feed(feed, cx);
        self.after_step(cx);
        fed
    }

    /// The source's directory, as far as the mirror has come.
    pub fn source_directory(&self) -> Arc<Directory> {
        self.replica.state.directory.current.clone()
    }

    /// All mirrors of the node have a whole point, which has this directory at the standby's members.
    pub fn reach_point(&mut self, directory: Arc<Directory>, cx: &mut Context<'_>) {
        self.replica.reach_point();
        if let Some(standby) = &mut self.standby
            && standby.of_point.as_ref().is_none_or(|it| !Arc::ptr_eq(it, &directory))
        {
            standby.of_point = Some(directory);
            standby.publish();
        }
        self.after_step(cx);
    }

    /// The standby's own records. There are none in an ordinary cluster.
    pub fn own_records(&self) -> OwnRecords {
        self.standby.as_ref().map(|it| it.records.clone()).unwrap_or_default()
    }

    /// Proposes a record. Its answer says nothing, so the caller looks for the record's effect.
    pub fn propose_own(&mut self, id: RequestId, record: &OwnRecord, cx: &mut Context<'_>) {
        self.replica.propose(self.names.rename(id), record.to_bytes(), cx);
        self.after_step(cx);
    }

    /// Reads the records that were committed since the last call.
    pub(crate) fn read_own_records(&mut self) {
        let Some(standby) = &mut self.standby else { return };
        let mut has_announcements = false;
        while standby.read < self.replica.applied() {
            standby.read = standby.read.next();
            let entry = self.replica.raft.log().get(standby.read);
            let record = entry.and_then(|it| it.origin.zip(OwnRecord::from_bytes(&it.payload)));
            let Some((origin, OwnRecord { secret, announcement })) = record else { continue };
            let records = &mut standby.records;
            records.secret = records.secret.take().or(secret.map(TokenKey));
            has_announcements |= announcement.is_some();
            records.announcements.extend(announcement.map(|it| (origin.node, it)));
        }
        if has_announcements {
            standby.publish();
        }
    }
}
