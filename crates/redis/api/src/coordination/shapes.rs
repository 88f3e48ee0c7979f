//! What this node has learnt about the undeclared keys of scripts.
//!
//! A *shape* is a script or function, with its first argument if that names a branch, as in Dramatiq's one script for all
//! commands. Each undeclared key becomes a *template* of literal bytes and of the call's own words, so it holds for other queues
//! and jobs too. A template gains credit when a call uses its key, and loses some with every call. A key that fits no template
//! comes from the data, as the id of a job does. Scripts with such keys get all shards.

use std::collections::HashMap;
use std::hash::BuildHasher;

use bytes::Bytes;
use foldhash::fast::FixedState;
use quorate_redis::Slot;
use quorate_redis::script::{Call, Scope};
use quorate_redis::slot::Position;
use quorate_redis_transaction::{ExpectedKeys, FoundKeys};

use crate::keyspace::Topology;

/// With these limits, all shapes take less than 5 MiB.
const SHAPES_MAX: usize = 256;
const TEMPLATES_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 256;
/// How many of a call's keys, and how many of its arguments, a template can name.
const WORDS_MAX: usize = 32;
const BRANCH_BYTES_MAX: usize = 32;
/// The credit for one use. Only more than this counts, so a key that was used once is not locked again.
const GAIN: u8 = 32;
/// With more shards, a second attempt costs less than a lock in each.
const ALL_SHARDS_MAX: usize = 16;
/// After so many calls in a row across shards, the next one is not sent to a leader first.
const SPANNING_MIN: u8 = 2;

#[derive(Default)]
pub(super) struct Shapes {
    /// By [`name_of`]. A collision costs a needless lock.
    table: HashMap<u64, Shape, FixedState>,
    lessons: u64,
}

#[derive(Default)]
struct Shape {
    templates: Vec<Template>,
    /// The credit of the keys that fit no template.
    surprises: u8,
    spanning_in_a_row: u8,
    last_lesson: u64,
}

struct Template {
    /// A piece below 256 is a byte. Any other is 256 more than the [place](word) of a word.
    pieces: Box<[u16]>,
    credit: u8,
}

impl Shapes {
    /// Expects nothing in a shard that is down, since the call may not need that shard.
    pub(super) fn expect(&self, call: &Call, topology: &Topology) -> ExpectedKeys {
        let Some(shape) = self.find(call) else { return ExpectedKeys::default() };
        let is_up = |key: &Position| {
            topology.shard_of(key.slot()).is_some_and(|shard| topology.is_available(shard))
        };
        let shards = topology.shards();
        ExpectedKeys {
            keys: shape.expected_keys(call).filter(is_up).collect(),
            needs_all_shards: shape.surprises > GAIN
                && shards.len() <= ALL_SHARDS_MAX
                && shards.iter().all(|shard| topology.is_available(shard)),
        }
    }

    /// Whether a leader would most probably only send the call back, because it needs another shard.
    pub(super) fn spans_shards(&self, call: &Call, topology: &Topology) -> bool {
        self.find(call).filter(|it| it.spanning_in_a_row >= SPANNING_MIN).is_some_and(|shape| {
            let declared = call.home().map(|key| Slot::of(key));
            let slots = shape.expected_keys(call).map(Position::slot).chain(declared);
            let mut shards = slots.map(|slot| topology.place_of(slot));
            let first = shards.next();
            shape.surprises > GAIN || shards.any(|shard| Some(shard) != first)
        })
    }

    pub(super) fn learn(&mut self, call: &Call, found: &FoundKeys) {
        if call.scope == Scope::Slot || (found.keys.is_empty() && self.find(call).is_none()) {
            return;
        }
        let of_branch = branch_of(call).map(|branch| (name_of(call, branch), branch));
        let name = of_branch
            .filter(|(name, branch)| self.table.contains_key(name) || is_quoted(branch, call))
            .map_or_else(|| name_of(call, &[]), |(name, _)| name);
        if self.table.len() == SHAPES_MAX && !self.table.contains_key(&name) {
            let oldest = self.table.values().map(|shape| shape.last_lesson).min();
            self.table.retain(|_, shape| Some(shape.last_lesson) != oldest);
        }
        self.lessons += 1;
        let shape = self.table.entry(name).or_default();
        shape.learn(call, found);
        shape.last_lesson = self.lessons;
    }

    fn find(&self, call: &Call) -> Option<&Shape> {
        if self.table.is_empty() || call.scope == Scope::Slot {
            return None;
        }
        let of_branch = branch_of(call).and_then(|branch| self.table.get(&name_of(call, branch)));
        of_branch.or_else(|| self.table.get(&name_of(call, &[])))
    }
}

impl Shape {
    fn expected_keys(&self, call: &Call) -> impl Iterator<Item = Position> {
        let trusted = self.templates.iter().filter(|template| template.credit > GAIN);
        trusted.filter_map(|template| Some(Position::before_key(&template.fill(call)?)))
    }

    fn learn(&mut self, call: &Call, found: &FoundKeys) {
        let is_first = self.last_lesson == 0;
        let mut unknown: Vec<&Bytes> = found.keys.iter().collect();
        let mut known_slots: Vec<Slot> = call.home().iter().map(|key| Slot::of(key)).collect();
        for template in &mut self.templates {
            template.credit -= 1;
            if let Some(key) =
                template.fill(call).filter(|key| found.keys.iter().any(|it| it == key))
            {
                template.credit = template.credit.saturating_add(GAIN);
                known_slots.push(Slot::of(&key));
                unknown.retain(|it| **it != key);
            }
        }
        self.templates.retain(|template| template.credit > 0);
        let is_surprise = found.spans_shards
            && (found.is_partial
                || unknown.iter().any(|key| !known_slots.contains(&Slot::of(key))));
        let gain = if is_surprise && !is_first { GAIN } else { 0 };
        self.surprises = self.surprises.saturating_sub(1).saturating_add(gain);
        self.spanning_in_a_row =
            if found.spans_shards { self.spanning_in_a_row.saturating_add(1) } else { 0 };
        for key in unknown.into_iter().filter(|key| key.len() <= KEY_BYTES_MAX) {
            if self.templates.len() == TEMPLATES_MAX {
                let weakest = (0..TEMPLATES_MAX).min_by_key(|at| self.templates[*at].credit);
                self.templates.swap_remove(weakest.unwrap_or(0));
            }
            // The keys of the first call are trusted for the second.
            self.templates.push(Template::of(key, call, GAIN + u8::from(is_first)));
        }
    }
}

impl Template {
    /// Takes the longest word wherever one fits. If that was chance, a later call leads to a better template.
    fn of(key: &[u8], call: &Call, credit: u8) -> Self {
        let words = (0..2 * WORDS_MAX).filter_map(|place| Some((place, word(call, place)?)));
        let words: Vec<_> = words.filter(|(_, word)| !word.is_empty()).collect();
        let (mut pieces, mut rest) = (Vec::new(), key);
        while let [byte, ..] = rest {
            let fitting = words.iter().filter(|(_, word)| rest.starts_with(word));
            let (piece, length) = match fitting.max_by_key(|(_, word)| word.len()) {
                Some((place, word)) => (256 + *place as u16, word.len()),
                None => (u16::from(*byte), 1),
            };
            pieces.push(piece);
            rest = &rest[length..];
        }
        Template { pieces: pieces.into(), credit }
    }

    /// The key for a call. None if the call lacks a word, or the key would be long.
    fn fill(&self, call: &Call) -> Option<Vec<u8>> {
        let mut key = Vec::with_capacity(KEY_BYTES_MAX);
        for piece in &self.pieces {
            match u8::try_from(*piece) {
                Ok(byte) => key.push(byte),
                Err(_) => key.extend_from_slice(
                    word(call, usize::from(*piece) - 256)
                        .filter(|word| key.len() + word.len() <= KEY_BYTES_MAX)?,
                ),
            }
        }
        Some(key)
    }
}

/// The first places are those of the declared keys, and the others those of the arguments.
fn word(call: &Call, place: usize) -> Option<&Bytes> {
    match place.checked_sub(WORDS_MAX) {
        None => call.keys.get(place),
        Some(place) => call.arguments.get(place),
    }
}

/// The first argument, if it looks like the name of a branch.
fn branch_of(call: &Call) -> Option<&[u8]> {
    let is_name = |word: &&Bytes| {
        (1..=BRANCH_BYTES_MAX).contains(&word.len())
            && word.iter().all(|byte| byte.is_ascii_alphabetic() || b"_-".contains(byte))
    };
    call.arguments.first().filter(is_name).map(|word| &word[..])
}

/// Whether the text of a script has a word as a string.
fn is_quoted(word: &[u8], call: &Call) -> bool {
    call.source.split(|byte| b"'\"".contains(byte)).any(|text| text == word)
}

fn name_of(call: &Call, branch: &[u8]) -> u64 {
    FixedState::default().hash_one((&call.digest, &call.function, branch))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<Bytes> {
        text.split(' ').map(|word| word.to_owned().into()).collect()
    }

    fn call(arguments: &str) -> Call {
        let source = "if ARGV[1] == 'send' then end if ARGV[1] == \"ack\" then end".into();
        let (keys, arguments) = (words("app"), words(arguments));
        Call { source, keys, arguments, scope: Scope::Shard, ..Call::default() }
    }

    fn teach(shapes: &mut Shapes, call: &Call, keys: &str) {
        shapes.learn(call, &FoundKeys { keys: words(keys), is_partial: false, spans_shards: true });
    }

    fn expects(shapes: &Shapes, arguments: &str, keys: &str) -> bool {
        let (call, keys) = (call(arguments), words(keys));
        let expected = shapes.find(&call).unwrap().expected_keys(&call);
        expected.eq(keys.iter().map(|key| Position::before_key(key)))
    }

    #[test]
    fn each_branch_has_its_own_templates_which_hold_for_other_arguments() {
        let mut shapes = Shapes::default();
        teach(&mut shapes, &call("send mail 17"), "app:mail app:mail.msgs");
        teach(&mut shapes, &call("ack mail 17"), "app:done:17");
        assert!(expects(&shapes, "send reports 4", "app:reports app:reports.msgs"));
        assert!(expects(&shapes, "ack reports 4", "app:done:4"));
    }

    #[test]
    fn keys_from_the_data_are_not_locked_again_and_involve_all_shards_only_for_a_while() {
        let (mut shapes, add) = (Shapes::default(), call("mail"));
        (0..100).for_each(|id| teach(&mut shapes, &add, &format!("app:mail job:{id}")));
        assert!(expects(&shapes, "reports", "app:reports"));
        let shape = shapes.find(&add).unwrap();
        assert!(shape.surprises > GAIN && shape.templates.len() <= TEMPLATES_MAX);
        (0..255).for_each(|_| teach(&mut shapes, &add, "app:mail"));
        let shape = shapes.find(&add).unwrap();
        assert_eq!((shape.surprises, shape.templates.len()), (0, 1));
    }

    #[test]
    fn generated_scripts_replace_the_shapes_that_are_not_used() {
        let mut shapes = Shapes::default();
        for number in 0..3 * SHAPES_MAX {
            teach(&mut shapes, &Call { digest: number.to_string().into(), ..call("x") }, "other");
            teach(&mut shapes, &call("send mail"), "app:mail");
        }
        assert_eq!(shapes.table.len(), SHAPES_MAX);
        assert_eq!(shapes.find(&call("send mail")).unwrap().spanning_in_a_row, u8::MAX);
    }
}
