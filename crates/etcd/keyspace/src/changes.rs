//! The changes of all shards in one order, for watches and backups.

use bytes::Bytes;
use quorate_core::{GroupId, SortedMap, StableSort};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::Span;
use quorate_kv::request::{Event, KeyRange, RangeEnd, Revision};
use quorate_kv::store::{Changes, Detail, Ledger, Portion};
use quorate_kv::watch::SilentShard;
use quorate_root::error::Error;

use crate::KeyMap;
use crate::messages::{ChangesWanted, Cursor, Item, Kind, Reply};
use crate::read::ReadPoint;
use crate::tasks::{Call, Task};

/// The keys that some revisions have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// In the order of their revisions. The deletion of a key that was not there may be among them.
    pub keys: Vec<(Revision, Bytes)>,
    /// The last of those revisions.
    pub upto: Revision,
}

impl Written {
    pub(crate) fn of(changes: Changes) -> Self {
        let keys = changes.events.into_iter().map(|event| (event.kv.mod_revision, event.kv.key));
        Written { keys: keys.collect(), upto: changes.upto }
    }

    /// The written keys of a range, if the ledger can tell without the shards. It names the keys of recent commits, except those
    /// that were found in a range: by a deletion, or by the end of a lease.
    pub(crate) fn in_ledger(
        ledger: &Ledger,
        (from, upto): (Revision, Revision),
        portion: Portion,
        range: &KeyRange,
    ) -> Option<Self> {
        if from <= ledger.floor() {
            return None;
        }
        let (span, mut keys, mut passed) = (Span::of(range), Vec::new(), 0);
        for (revision, commit) in ledger.commits_from(from).take_while(|(at, _)| *at <= upto) {
            let writes = || commit.writes.iter().map(|it| &it.span).filter(|it| it.meets(&span));
            let is_vague = writes().any(|it| it.range().end != RangeEnd::Single);
            if is_vague || passed >= portion.changes.max(1) {
                return (revision > from)
                    .then_some(Written { keys, upto: Revision(revision.0 - 1) });
            }
            passed += commit.writes.len();
            keys.extend(writes().map(|it| (revision, it.start.clone())));
        }
        Some(Written { keys, upto })
    }
}

/// The changes of some keys from one revision on, and none after `upto`: all, or about as many whole revisions as the portion has
/// room for, and at least one. It is `Conflict` if a shard was split or compacted meanwhile.
pub(crate) async fn read(
    task: &Task,
    (from, upto): (ReadPoint, Revision),
    portion: Portion,
    detail: Detail,
    keys: &[KeyRange],
    is_urgent: bool,
) -> Result<Changes, Error> {
    let view = task.view(false, Some(Vec::new())).await?;
    if view.directory.ranges().is_empty() {
        // This node has yet to learn of the shards.
        return Err(Error::NoLeader);
    }
    // The directory is at least as new as this revision, so its shards have all changes up to it.
    let mut upto = upto.min(view.revision);
    let mut spans = SortedMap::<GroupId, Vec<Span>>::new();
    let mut groups = Vec::new();
    for (group, part) in keys.iter().flat_map(|range| view.directory.ranges_over(range)) {
        groups.extend(Some(group).filter(|group| !spans.contains_key(group)));
        spans.entry(group).or_default().push(Span::of(&part));
    }
    let ask = |group| {
        let wanted = ChangesWanted {
            from: Cursor { revision: from.revision.0, ..Cursor::default() },
            upto: upto.0,
            prev_kv: detail == Detail::PreviousValues,
            spans: spans.remove(&group).filter(|_| keys != [KeyRange::all()]).unwrap_or_default(),
            keys_only: detail == Detail::Keys,
            prefix_compacted: from.prefix_compaction.0.0,
        };
        let call = if is_urgent { Call::Probe } else { Call::Shard };
        (group, task.ask_by(call(group, Kind::Changes(wanted.clone()))), wanted)
    };
    let asked: Vec<_> = groups.into_iter().map(ask).collect();
    let mut items = Vec::new();
    for (group, first, wanted) in asked {
        let first = first.await?.ok_or(StoreError::Conflict)?;
        if let Some(next) = whole_revision(task, group, &wanted, first, &mut items).await? {
            upto = upto.min(Revision(next - 1));
        }
    }
    let is_wanted = |key: &Bytes| {
        let behind = keys.partition_point(|range| range.start <= *key);
        keys[..behind].last().is_some_and(|range| range.holds(key))
    };
    // A replica of an earlier version gives the changes of all its keys.
    items.retain(|item| item.kv.mod_revision <= upto.0 && is_wanted(&item.kv.key));
    items.stable_sort_by(|a, b| {
        (a.kv.mod_revision, a.order, &a.kv.key).cmp(&(b.kv.mod_revision, b.order, &b.kv.key))
    });
    let (mut events, mut bytes) = (Vec::<Event>::new(), 0);
    for Item { kv, prev_kv, is_deletion, .. } in items {
        let is_full = events.len() >= portion.changes || bytes >= portion.bytes;
        if is_full && events.last().is_some_and(|last| last.kv.mod_revision.0 < kv.mod_revision) {
            return Ok(Changes { events, upto: Revision(kv.mod_revision - 1) });
        }
        let event = Event { is_deletion, kv: kv.into(), prev_kv: prev_kv.map(Into::into) };
        bytes += event.bytes();
        events.push(event);
    }
    Ok(Changes { events, upto })
}

/// The shards of which no replica gives the changes up to the last commit.
pub(crate) async fn silent(task: &Task) -> Result<Vec<SilentShard>, Error> {
    let (last_commits, directory) = (task.last_commits().await?, task.directory());
    let ask = |(group, last): (GroupId, Revision)| {
        let keys = directory.keys_of(group)?;
        let wanted = ChangesWanted {
            from: Cursor { revision: last.0, ..Cursor::default() },
            upto: last.0,
            prev_kv: false,
            spans: vec![Span::of(&KeyRange::only(&keys.start))],
            keys_only: true,
            prefix_compacted: 0,
        };
        Some((SilentShard { keys, last }, task.ask_by(Call::Probe(group, Kind::Changes(wanted)))))
    };
    let asked: Vec<_> = last_commits.into_iter().filter_map(ask).collect();
    let mut silent = Vec::new();
    for (shard, reply) in asked {
        if let Err(Error::NoLeader | Error::Store(StoreError::Storage(_))) = reply.await {
            silent.push(shard);
        }
    }
    Ok(silent)
}

/// Reads on in one shard until the first revision is whole. Returns the first revision that is not, if there is one.
async fn whole_revision(
    task: &Task,
    group: GroupId,
    wanted: &ChangesWanted,
    mut reply: Reply,
    items: &mut Vec<Item>,
) -> Result<Option<i64>, Error> {
    let source = |reply: &Reply| (reply.replica.node, reply.replica.run, reply.replica.adoptions);
    let first = source(&reply);
    loop {
        items.append(&mut reply.items);
        let Some(from) = reply.next.take() else { return Ok(None) };
        if from.revision > wanted.from.revision {
            return Ok(Some(from.revision));
        }
        let next = task.ask(group, Kind::Changes(ChangesWanted { from, ..wanted.clone() })).await?;
        reply = next.filter(|next| source(next) == first).ok_or(StoreError::Conflict)?;
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::ledger::{Commit, LeaseEnd, LedgerCommand, Route, Write};
    use quorate_kv::request::{Command, LeaseGrantRequest, LeaseId};
    use quorate_kv::store::Store;

    use super::*;

    fn between(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange { start: start.into(), end: RangeEnd::Before(end.into()) }
    }

    #[test]
    fn the_ledger_names_the_keys_of_an_ended_lease_unless_its_commit_has_a_range_of_them()
    -> Result<(), StoreError> {
        let mut root = Store::in_memory();
        let route =
            Route { version: 1, directory: "some".into(), live: vec![1], ..Route::default() };
        root.apply(&Command::Ledger(LedgerCommand::Route(route)))?;
        for keys in [KeyRange::only(&"a".into()), between("m", "n")] {
            root.apply(&Command::LeaseGrant(LeaseGrantRequest { id: LeaseId(1), ttl_seconds: 9 }))?;
            let commit = Commit {
                seen: root.revision().0,
                auth_version: root.auth().version(),
                shards: vec![1],
                writes: vec![Write { span: Span::of(&keys), is_deletion: true, lease: None }],
                ending: Some(LeaseEnd { lease: 1, witness: Some(keys.start), is_expiry: false }),
                ..Commit::default()
            };
            root.apply(&Command::Ledger(LedgerCommand::Commit(Box::new(commit))))?;
        }
        let portion = Portion { changes: 10, bytes: 100 };
        let written = |from, range| {
            Written::in_ledger(root.ledger()?, (Revision(from), Revision(3)), portion, &range)
        };
        let first =
            |upto| Some(Written { keys: vec![(Revision(2), "a".into())], upto: Revision(upto) });
        assert_eq!(written(2, between("a", "b")), first(3));
        assert_eq!(written(2, KeyRange::all()), first(2));
        assert_eq!(written(3, KeyRange::all()), None, "only the shards know");
        assert_eq!(written(1, KeyRange::all()), None, "it is not above the floor");
        Ok(())
    }
}
