//! The changes of all shards in one order, for watches and backups.

use quorate_core::GroupId;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Event, KeyRange, Revision};
use quorate_kv::store::{Changes, Portion};
use quorate_root::error::Error;

use crate::KeyMap;
use crate::messages::{ChangesWanted, Cursor, Item, Kind, Reply};
use crate::tasks::Task;

/// The changes from one revision on, and none after `upto`: all, or about as many whole revisions as the portion has room for,
/// and at least one. It is `Conflict` if a shard was split or compacted meanwhile.
pub(crate) async fn read(
    task: &Task,
    (from, upto): (Revision, Revision),
    portion: Portion,
    prev_kv: bool,
    keys: &KeyRange,
) -> Result<Changes, Error> {
    let view = task.view(false, Some(Vec::new())).await?;
    if view.directory.ranges().is_empty() {
        // This node has yet to learn of the shards.
        return Err(Error::NoLeader);
    }
    // The directory is at least as new as this revision, so its shards have all changes up to it.
    let mut upto = upto.min(view.revision);
    let wanted = ChangesWanted {
        from: Cursor { revision: from.0, ..Cursor::default() },
        upto: upto.0,
        prev_kv,
    };
    let groups = view.directory.ranges_over(keys).map(|(group, _)| group);
    let asked: Vec<_> =
        groups.map(|group| (group, task.ask(group, Kind::Changes(wanted.clone())))).collect();
    let mut items = Vec::new();
    for (group, first) in asked {
        let first = first.await?.ok_or(StoreError::Conflict)?;
        if let Some(next) = whole_revision(task, group, &wanted, first, &mut items).await? {
            upto = upto.min(Revision(next - 1));
        }
    }
    items.retain(|item| item.kv.mod_revision <= upto.0);
    items.sort_by(|a, b| {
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
