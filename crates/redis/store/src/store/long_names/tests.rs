//! Sorted sets with long members against a model. In unit tests the nodes of a tree are small, so it has many levels.

use quorate_core::SortedMap;

use super::*;
use crate::collection::{Collection, Edge, End, Named, Part, Range, SortedAction, Span};
use crate::command::{Command, KEY_BYTES_MAX, Kind, UnixMillis};
use crate::level::StoreLevel;
use crate::reply::Reply;
use crate::score::Score;
use crate::store::layout::{self, RecordKind};
use crate::store::random::Random;
use crate::store::sorted_sets::{Scored, tell};

const KEY: Bytes = Bytes::from_static(b"jobs");
const LENGTHS: [usize; 8] = [
    47,
    48,
    2 * PIECE_BYTES - 1,
    KEY_BYTES_MAX,
    KEY_BYTES_MAX + 1,
    3 * PIECE_BYTES,
    3 * PIECE_BYTES + 1,
    70_000,
];

struct Trial {
    store: Store,
    model: SortedMap<Bytes, Score>,
    random: Random,
    scores: u64,
}

impl Trial {
    /// Names share all but one byte with each other, or one is the beginning of another.
    fn name(&mut self, lengths: usize) -> Bytes {
        let mut name = vec![b'j'; LENGTHS[self.random.below(lengths as u64) as usize]];
        let places = [0, 47, PIECE_BYTES, KEY_BYTES_MAX, usize::MAX, usize::MAX];
        let place = places[self.random.below(6) as usize].min(name.len() - 1);
        name[place] = [0, b'a', b'j', b'x', 0xff][self.random.below(5) as usize];
        name.into()
    }

    fn add(&mut self, lengths: usize) {
        let (name, score) = (self.name(lengths), score(self.random.below(self.scores)));
        let is_new = self.model.insert(name.clone(), score).is_none();
        assert_eq!(apply(&mut self.store, add(score, name)), Reply::Integer(is_new.into()));
    }

    fn order(&self) -> Vec<Scored> {
        let mut order: Vec<_> =
            self.model.iter().map(|(name, score)| (name.clone(), *score)).collect();
        order.sort_unstable_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
        order
    }

    /// A span, and the members in it.
    fn span(&mut self) -> (Span, Vec<Scored>) {
        let mut order = self.order();
        if self.random.below(2) == 0 {
            let (start, count) = (self.random.below(60), 1 + self.random.below(5));
            let inside = order.into_iter().skip(start as usize).take(count as usize).collect();
            return (Span::Ranks { start: start as i64, end: (start + count - 1) as i64 }, inside);
        }
        let [min, max] = [(); 2].map(|()| Edge {
            at: self.name(LENGTHS.len()),
            is_excluded: self.random.below(2) == 0,
        });
        let is_on = |name: &Bytes, edge: &Edge<Bytes>| *name == edge.at && !edge.is_excluded;
        order.retain(|(name, _)| {
            (*name > min.at || is_on(name, &min)) && (*name < max.at || is_on(name, &max))
        });
        (Span::Names { min: Some(min), max: Some(max) }, order)
    }

    fn forget(&mut self, members: &[Scored]) {
        members.iter().for_each(|(name, _)| _ = self.model.remove(name));
    }

    /// A command other than `ZADD`, and its reply.
    fn draw(&mut self) -> (Command, Reply) {
        let (name, reversed) = (self.name(LENGTHS.len()), self.random.below(2) == 0);
        let (mut order, (span, mut inside)) = (self.order(), self.span());
        if reversed {
            order.reverse();
            inside.reverse();
        }
        match self.random.below(8) {
            0 => {
                let reply = Reply::Integer(self.model.remove(&name).is_some().into());
                (named(Named::Remove { names: vec![name] }), reply)
            }
            1 if inside.len() < 8 => {
                self.forget(&inside);
                (sorted(SortedAction::Remove { span }), Reply::Integer(inside.len() as i64))
            }
            2 if order.len() > 2 => {
                order.truncate(2);
                self.forget(&order);
                (pop(if reversed { End::Last } else { End::First }, 2), popped(order))
            }
            3 => (sorted(SortedAction::Count { span }), Reply::Integer(inside.len() as i64)),
            4 | 5 => {
                let rank = order.iter().position(|(other, _)| *other == name);
                let reply = rank.map_or(Reply::Missing, |rank| Reply::Integer(rank as i64));
                (sorted(SortedAction::Rank { member: name, reversed }), reply)
            }
            _ => {
                let reversed = reversed && matches!(span, Span::Names { .. });
                inside.sort_unstable_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
                if reversed {
                    inside.reverse();
                }
                let reply = Reply::List(tell(inside.into_iter().skip(1).take(3).collect()));
                (sorted(SortedAction::Range(Range { span, reversed, offset: 1, limit: 3 })), reply)
            }
        }
    }
}

fn score(number: u64) -> Score {
    Score::new(number as f64).unwrap()
}

fn apply(store: &mut Store, command: Command) -> Reply {
    store.apply(UnixMillis(1), command).unwrap()
}

fn sorted(action: SortedAction) -> Command {
    Command::Collection(Collection::Sorted { key: KEY, action })
}

fn named(action: Named) -> Command {
    Command::Collection(Collection::Named { kind: Kind::SortedSet, key: KEY, action })
}

fn add(score: Score, name: Bytes) -> Command {
    let (members, condition) = (vec![(score, name)], Default::default());
    sorted(SortedAction::Add { members, condition, counts_changed: false })
}

fn pop(from: End, count: u64) -> Command {
    Command::Collection(Collection::Pop { kind: Kind::SortedSet, keys: vec![KEY], from, count })
}

fn popped(members: Vec<Scored>) -> Reply {
    Reply::List(vec![Reply::Value(KEY), Reply::List(tell(members))])
}

/// The sets begin at a level that has only short members, in a skip list or in a tree.
#[test]
fn long_and_short_members_have_the_order_of_their_bytes() {
    let starts = [(StoreLevel::CrossShard, 1), (StoreLevel::Managed, 1), (StoreLevel::Managed, 3)];
    for (seed, (level, scores)) in (1..).zip(starts) {
        let (store, model, random) = (Store::in_memory(), SortedMap::new(), Random::new(seed));
        let mut trial = Trial { store, model, random, scores };
        trial.store.meta.level = level;
        (0..20).for_each(|_| trial.add(4));
        apply(&mut trial.store, Command::RaiseLevel(StoreLevel::Unbounded));
        for step in 0..400 {
            if step < 100 || step % 3 == 0 {
                trial.add(LENGTHS.len());
            } else {
                let (command, reply) = trial.draw();
                assert!(apply(&mut trial.store, command) == reply, "seed {seed}, step {step}");
            }
            if step % 50 == 0 {
                trial.store.commit();
            }
        }
        let mut order = trial.order();
        let last = order.split_off(order.len() - 1);
        assert!(apply(&mut trial.store, pop(End::First, order.len() as u64)) == popped(order));
        let is_element =
            |(key, _): &(Bytes, Bytes)| matches!(layout::place(key), Ok(RecordKind::Element(..)));
        let records = trial.store.records((Bound::Unbounded, Bound::Unbounded)).map(Result::unwrap);
        let of_name = match Name::of(&last[0].0) {
            Name::Short(_) => 0,
            Name::Long(_) => 1 + last[0].0.len().div_ceil(PIECE_BYTES),
        };
        assert_eq!(
            records.filter(is_element).count(),
            2 + of_name,
            "only the last member has records"
        );
    }
}

#[test]
fn a_command_does_not_read_the_other_jobs_with_its_prefix_and_score() {
    const JOB_BYTES: usize = 256 << 10;
    let job =
        |number: u64| Bytes::from([vec![b'j'; JOB_BYTES], number.to_be_bytes().to_vec()].concat());
    let mut store = Store::in_memory();
    (0..60).for_each(|number| _ = apply(&mut store, add(score(0), job(number * 7 % 60))));
    let edge = Edge { at: score(0), is_excluded: false };
    let span = Span::Scores { min: edge.clone(), max: edge };
    let commands = [
        add(score(0), job(60)),
        sorted(SortedAction::Rank { member: job(30), reversed: false }),
        sorted(SortedAction::Range(Range { span, reversed: false, offset: 20, limit: 1 })),
        named(Named::Sample { count: 1, seed: 1, part: Part::Names }),
        named(Named::Remove { names: vec![job(30)] }),
        pop(End::First, 1),
        sorted(SortedAction::Remove { span: Span::Ranks { start: 1, end: 50 } }),
    ];
    for (place, command) in commands.into_iter().enumerate() {
        let before = store.pending.budget.traffic();
        assert!(!matches!(apply(&mut store, command), Reply::Refused(_) | Reply::Missing));
        let traffic = store.pending.budget.traffic() - before;
        assert!(traffic < 2 * JOB_BYTES as u64, "command {place} took {traffic} bytes");
    }
}
