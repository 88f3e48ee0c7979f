//! Sends each shard its part of a pipeline at the same time: on the cluster port, for this node's own requests, and below feature
//! level 9. There `MGET`, `MSET`, `DEL` and `EXISTS` are divided among their shards, and other commands must keep to one.
//!
//! Replies that cannot be sent yet are limited: while they are long, only the shards that the client waits for are asked.

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::SortedMap;
use quorate_redis::{Command, Refusal, Reply, Slot};

use super::{Outcome, Part, Pipeline, ask_short, batch, batch_length, can_keep_short};
use crate::keyspace::{Keyspace, Topology};

/// How many shards are asked together before it is known how long their replies are.
const SHARDS_AT_FIRST: usize = 16;

/// After so many bytes of replies, no more shards are asked until the client was told.
const REPLIES_BYTES: usize = 32 << 20;

impl Pipeline {
    /// Sends each shard as many of its parts as fit into one batch. The others are left. Returns a slot that has moved.
    pub(super) async fn ask_shards(
        &mut self,
        topology: &Topology,
        keyspace: &dyn Keyspace,
        is_reserved: bool,
    ) -> Option<Slot> {
        let mut parts = std::mem::take(&mut self.parts);
        if !self.has_transactions {
            for part in parts.extract_if(.., |part| {
                part.site.is_some() || (!part.is_split && topology.spans_shards(&part.command))
            }) {
                *self.outcome(part.place) =
                    Some(Outcome::Reply(Reply::Refused(Refusal::OtherShard)));
            }
        }
        let mut by_shard = SortedMap::<usize, (Slot, Vec<Part>)>::new();
        let mut moved = None;
        let mut assign = |part: Part| {
            let slot = part.command.slot().unwrap_or(Slot::FIRST);
            match topology.place_of(slot) {
                Some(shard) => by_shard.entry(shard).or_insert((slot, Vec::new())).1.push(part),
                None => {
                    moved = Some(slot);
                    self.parts.push(part);
                }
            }
        };
        for part in parts {
            match part.is_split && !self.has_transactions {
                true => split(part, topology).into_iter().for_each(&mut assign),
                false => assign(part),
            }
        }
        // The client waits for the first part first.
        let mut shards: Vec<(Slot, Vec<Part>)> = by_shard.into_values().collect();
        shards.sort_by_key(|(_, parts)| parts[0].place);
        let readers = shards.iter().filter(|(_, parts)| can_keep_short(parts)).count();
        let is_short = !is_reserved && readers > 0 && self.must_keep_short(readers);
        let mut shards = shards.into_iter();
        let (mut together, mut bytes) = (SHARDS_AT_FIRST, 0);
        while bytes < REPLIES_BYTES && shards.len() > 0 {
            let asked = shards.by_ref().take(together).map(|(slot, mut parts)| {
                self.parts.extend(parts.split_off(batch_length(&parts, self.batch_max)));
                async move {
                    let reply = match is_short && can_keep_short(&parts) {
                        true => ask_short(keyspace, slot, &mut parts).await,
                        false => Some(keyspace.ask(slot, batch(&parts)).await),
                    };
                    (reply, parts)
                }
            });
            let asked: Vec<_> = asked.collect();
            for (reply, parts) in join_all(asked).await {
                let Some(reply) = reply else {
                    self.parts.extend(parts);
                    continue;
                };
                bytes += reply.as_ref().map_or(0, Reply::bytes);
                moved = self.take(parts, reply).or(moved);
            }
            together *= 4;
        }
        self.parts.extend(shards.flat_map(|(_, parts)| parts));
        self.parts.sort_by_key(|part| part.place);
        moved
    }
}

/// The parts of a command, one for each shard that has keys of it.
fn split(part: Part, topology: &Topology) -> Vec<Part> {
    let mut shards = SortedMap::<Option<usize>, Vec<usize>>::new();
    let mut place = 0;
    part.command.for_each_key(&mut |key| {
        shards.entry(topology.place_of(Slot::of(key))).or_default().push(place);
        place += 1;
    });
    if shards.len() < 2 {
        return vec![part];
    }
    let piece = |places: Vec<usize>| {
        let some = |keys: &[Bytes]| places.iter().map(|place| keys[*place].clone()).collect();
        let (database, command) = part.command.unwrapped();
        let command = match command {
            Command::GetMany { keys } => Command::GetMany { keys: some(keys) },
            Command::Delete { keys } => Command::Delete { keys: some(keys) },
            Command::Exists { keys } => Command::Exists { keys: some(keys) },
            Command::SetMany { pairs, only_if_none_exists } => Command::SetMany {
                pairs: places.iter().map(|place| pairs[*place].clone()).collect(),
                only_if_none_exists: *only_if_none_exists,
            },
            Command::SetExpiring { pairs, expiry, condition } => Command::SetExpiring {
                pairs: places.iter().map(|place| pairs[*place].clone()).collect(),
                expiry: *expiry,
                condition: *condition,
            },
            other => other.clone(),
        };
        // Places are those of the whole command, also when a part is split once more.
        let whole = |place: &usize| part.keys.as_ref().map_or(*place, |keys| keys[*place]);
        let keys = Some(places.iter().map(whole).collect());
        Part { keys, command: command.in_database(database), ..part }
    };
    shards.into_values().map(piece).collect()
}
