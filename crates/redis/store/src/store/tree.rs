//! The order of a large sorted set, from feature level 10 on: a B+ tree whose inner nodes count the members below each child.
//! A rank, or the member with a rank, takes one point read for each level, and no scan.
//!
//! Each node is a record with a [pack](Pack). Its key is its number, which is 0 for the root. An empty set has no node.
//!
//! | node | name of an entry | value of an entry |
//! |---|---|---|
//! | leaf | member | score |
//! | leaf | the first bytes of a long member | score; the checksum and the digest (`names.rs`) |
//! | inner | name of a separator | its score; how many members the child has; the child's number: 8 bytes each, big-endian |
//! | inner | empty | the same without a score, if the separator is *implied* |
//!
//! A *separator* is a place (`ranks.rs`) behind all members of the child before, and not behind any of its own child. It is as
//! short as it can be. That of a node's first entry means nothing.
//!
//! Next to a long member with the same score, a separator could be as long as that member. So it is implied: it is the first
//! member below its child, whichever that is at the time. Where the bytes of a node do not decide an order, a binary search
//! compares with whole members (`long_names.rs`).
//!
//! A node that has grown too large is split in half. One that has become small is joined with a neighbour if they fit together.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::budget::cost;
use super::elements::Elements;
use super::forms::Member;
use super::layout::damaged;
use super::named::score_in;
use super::names::{LongName, Name, WholeName};
use super::pack::{Entry, Pack};
use super::sorted_sets::Row;
use super::{Store, map};
use crate::collection::End;
use crate::command::Kind;
use crate::score::Score;

/// The family of the nodes.
const NODES: u8 = b'o';
const ROOT: u64 = 0;
/// Each change writes a node of each level. In the unit tests small sets have many levels, too.
const NODE_BYTES_MAX: usize = if cfg!(test) { 128 } else { 1 << 10 };
/// A node with fewer entries is not split, however long their names are. So the height stays logarithmic.
const SPLIT_ENTRIES_MIN: usize = 4;
/// So many bytes of a node count as one of work. Otherwise one command could not store a million members.
const NODE_BYTES_PER_WORK: u64 = 16;
/// How many bytes of a long member are in its leaf.
const HEAD_BYTES: usize = 48;

/// The nodes of a growing tree that are not written yet, by their numbers. Each has the most bytes that it has had.
pub(super) type DraftNodes = Vec<Option<(Pack, usize)>>;

struct Node {
    number: u64,
    /// 0 for a leaf.
    level: u8,
    pack: Pack,
}

/// What an inner node knows of a child.
#[derive(Clone, Copy)]
struct Child<'a> {
    /// The name and the score; none if it is implied.
    separator: Option<Entry<'a>>,
    members: u64,
    number: u64,
}

/// What a search goes to.
#[derive(Clone, Copy)]
enum Target<'a> {
    /// The members from this place on.
    At(SortKey<'a>),
    Rank(u64),
}

/// A score, or less than one, and a name.
#[derive(Clone, Copy)]
struct SortKey<'a> {
    score: &'a [u8],
    name: &'a WholeName<'a>,
}

/// The way from the root to a leaf.
struct Path {
    /// Each inner node, with the index of the next one in it.
    above: Vec<(Node, usize)>,
    leaf: Node,
    /// How many members are before the leaf.
    before: u64,
}

impl Elements {
    /// Whether it is a sorted set whose order is in a tree.
    pub(super) fn has_tree(&self) -> bool {
        self.nodes > 0
    }

    fn node_key(&self, number: u64) -> Bytes {
        self.key(NODES, &[&number.to_be_bytes()])
    }

    fn next_node(&mut self) -> u64 {
        self.nodes += 1;
        self.nodes - 1
    }
}

impl SortKey<'_> {
    /// The order of a leaf's entry and this place, unless it depends on the rest of a long member.
    fn order_of(self, (name, value): Entry) -> Option<Ordering> {
        let (score, long) = split_value(value);
        let is_open = !long.is_empty() && score == self.score && self.name.bytes.starts_with(name);
        (!is_open).then(|| (score, name).cmp(&(self.score, self.name.bytes)))
    }
}

impl Node {
    fn children(&self) -> impl Iterator<Item = Result<Child<'_>, EngineError>> {
        self.pack.entries().map(|(name, value)| match value.as_chunks() {
            ([score, members, number], []) => Ok(Child {
                separator: Some((name, score)),
                members: u64::from_be_bytes(*members),
                number: u64::from_be_bytes(*number),
            }),
            ([members, number], []) => Ok(Child {
                separator: None,
                members: u64::from_be_bytes(*members),
                number: u64::from_be_bytes(*number),
            }),
            _ => Err(damaged_node()),
        })
    }

    fn child(&self, index: usize) -> Result<Child<'_>, EngineError> {
        self.children().nth(index).ok_or_else(damaged_node)?
    }

    /// How many members are in it or below it.
    fn members(&self) -> Result<u64, EngineError> {
        match self.level {
            0 => Ok(self.pack.length() as u64),
            _ => self.children().try_fold(0, |sum: u64, it| Ok(sum.saturating_add(it?.members))),
        }
    }

    /// The index and the number of the child that has a target, and how many members the children before it have. The target
    /// may be in a later child instead, up to the last index that is returned, since their separators are implied.
    fn search(&self, target: Target) -> Result<((usize, u64, u64), usize), EngineError> {
        let (mut found, mut last, mut passed) = (None, 0, 0_u64);
        for (index, child) in self.children().enumerate() {
            let Child { separator, members, number } = child?;
            let is_behind = match target {
                _ if index == 0 => Some(false),
                Target::At(place) => {
                    separator.map(|(name, score)| (score, name) > (place.score, place.name.bytes))
                }
                Target::Rank(rank) => Some(passed > rank),
            };
            match is_behind {
                Some(true) => break,
                Some(false) => found = Some((index, number, passed)),
                None => {}
            }
            (last, passed) = (index, passed.saturating_add(members));
        }
        Ok((found.ok_or_else(damaged_node)?, last))
    }

    fn entry(&self, index: usize) -> Result<Entry<'_>, EngineError> {
        self.pack.entries().nth(index).ok_or_else(damaged_node)
    }

    /// Inserts a child at an index, or puts it in the place of the one that is there.
    fn put_child(&mut self, index: usize, is_new: bool, child: Child) {
        let (name, score) = child.separator.unwrap_or_default();
        let value = [score, &child.members.to_be_bytes(), &child.number.to_be_bytes()].concat();
        self.pack.rewrite(index..index + usize::from(!is_new), &[(name, &value)]);
    }

    /// Notes how many members a child has now.
    fn recount(&mut self, index: usize, child: &Node) -> Result<(), EngineError> {
        let before = Node { pack: self.pack.clone(), ..*self };
        self.put_child(index, false, Child { members: child.members()?, ..before.child(index)? });
        Ok(())
    }

    fn is_too_large(&self) -> bool {
        self.pack.bytes().len() > NODE_BYTES_MAX && self.pack.length() >= SPLIT_ENTRIES_MIN
    }

    /// Moves the upper half of its entries to a new node, which becomes the child of `parent` at an index.
    fn split(&mut self, number: u64, parent: &mut Node, index: usize) -> Result<Node, EngineError> {
        let (half, mut upper) =
            (self.pack.length() / 2, Node { number, pack: self.pack.clone(), ..*self });
        upper.pack.keep(half..self.pack.length());
        self.pack.keep(0..half);
        let separator = match (self.level, self.pack.entries().last(), upper.pack.entries().next())
        {
            (0, Some((_, low)), Some((_, high))) if split_value(low).0 != split_value(high).0 => {
                Some((&[][..], split_value(high).0))
            }
            (0, Some((_, low)), Some((_, high)))
                if low.len().max(high.len()) > size_of::<Score>() =>
            {
                None
            }
            (0, Some((low, _)), Some((name, score))) => {
                let shared = low.iter().zip(name).take_while(|(one, other)| one == other).count();
                Some((name.get(..=shared).ok_or_else(damaged_node)?, score))
            }
            _ => upper.child(0)?.separator,
        };
        parent.put_child(index, true, Child { separator, members: upper.members()?, number });
        Ok(upper)
    }
}

impl Store {
    /// How many members are before a place.
    pub(super) fn tree_rank(&self, set: &Elements, place: &[u8]) -> Result<u64, EngineError> {
        let (score, name) = place.split_at(place.len().min(size_of::<Score>()));
        let place = SortKey { score, name: &WholeName::new(name) };
        let Path { leaf, before, .. } = self.descend(set, Target::At(place))?;
        let rank = before.saturating_add(self.rank_in_leaf(set, &leaf, place)? as u64);
        if rank > set.length { Err(damaged_node()) } else { Ok(rank) }
    }

    /// Members in a row, which is counted and read from an end.
    pub(super) fn tree_members<'a>(
        &'a self,
        set: &'a Elements,
        mut row: Row,
        from: End,
    ) -> impl Iterator<Item = Result<Member, EngineError>> + use<'a> {
        let leaves = std::iter::from_fn(move || {
            let members = (row.count > 0).then(|| self.leaf_members(set, row, from))?;
            let taken = members.as_ref().map_or(row.count, |members| members.len() as u64);
            row = Row { first: row.first + taken, count: row.count - taken };
            Some(members.unwrap_or_else(|error| vec![Err(error)]))
        });
        leaves.flatten()
    }

    /// The first members of such a row that are in one leaf: at least one.
    fn leaf_members(
        &self,
        set: &Elements,
        row: Row,
        from: End,
    ) -> Result<Vec<Result<Member, EngineError>>, EngineError> {
        let rank = if from == End::Last { set.length - 1 - row.first } else { row.first };
        let Path { leaf, before, .. } = self.descend(set, Target::Rank(rank))?;
        let (index, length) = (rank - before, leaf.pack.length() as u64);
        if index >= length {
            return Err(damaged_node());
        }
        let count = row.count.min(if from == End::Last { index + 1 } else { length - index });
        let first = if from == End::Last { index + 1 - count } else { index };
        Ok(self
            .entries_in(&leaf.pack, Row { first, count }, from)
            .map(|entry| member_in(entry?))
            .collect())
    }

    /// Puts a member into the order, or takes it out.
    pub(super) fn change_tree(
        &mut self,
        set: &mut Elements,
        score: Score,
        name: &WholeName,
        is_added: bool,
    ) -> Result<(), EngineError> {
        let score = score.to_be_bytes();
        let place = SortKey { score: &score, name };
        let mut path = self.descend(set, Target::At(place))?;
        let index = self.rank_in_leaf(set, &path.leaf, place)?;
        let long_value;
        let entry = match name.stored() {
            Name::Short(name) => (name, &score[..]),
            Name::Long(long) => {
                long_value = [&score[..], &long.encode()].concat();
                (&name.bytes[..HEAD_BYTES], &long_value[..])
            }
        };
        if is_added {
            path.leaf.pack.rewrite(index..index, &[entry]);
        } else if path.leaf.entry(index)? == entry {
            path.leaf.pack.remove(index..index + 1);
        } else {
            return Err(damaged_node());
        }
        self.write_path(set, path, is_added)
    }

    /// Takes the long member with a rank out of the order.
    pub(super) fn remove_from_tree_at(
        &mut self,
        set: &mut Elements,
        rank: u64,
        long: LongName,
    ) -> Result<(), EngineError> {
        let mut path = self.descend(set, Target::Rank(rank))?;
        let index = (rank - path.before) as usize;
        if member_in(path.leaf.entry(index)?)?.0 != Name::Long(long) {
            return Err(damaged_node());
        }
        path.leaf.pack.remove(index..index + 1);
        self.write_path(set, path, false)
    }

    /// Writes a leaf that has grown or shrunk, and the nodes above it.
    fn write_path(
        &mut self,
        set: &mut Elements,
        Path { above, leaf: mut node, .. }: Path,
        has_grown: bool,
    ) -> Result<(), EngineError> {
        for (mut parent, index) in above.into_iter().rev() {
            self.write_child(set, &mut parent, index, node, has_grown)?;
            node = parent;
        }
        self.write_root(set, node)
    }

    fn descend(&self, set: &Elements, target: Target) -> Result<Path, EngineError> {
        let (mut above, mut before) = (Vec::with_capacity(set.levels.into()), 0_u64);
        let mut node = self.node(set, ROOT, set.levels)?;
        while node.level > 0 {
            let ((mut index, mut number, mut passed), last) = node.search(match target {
                Target::Rank(rank) => Target::Rank(rank - before),
                place => place,
            })?;
            if let Target::At(place) = target
                && index < last
            {
                let behind = partition_point(index + 1..last + 1, &|index| {
                    let leaf = self.first_leaf(set, &node, index)?;
                    Ok(self.compare_entry(set, leaf.entry(0)?, place)?.is_le())
                })?;
                for child in node.children().take(behind - 1).skip(index) {
                    passed = passed.saturating_add(child?.members);
                }
                (index, number) = (behind - 1, node.child(behind - 1)?.number);
            }
            before = before.saturating_add(passed);
            let child = self.node(set, number, node.level - 1)?;
            above.push((std::mem::replace(&mut node, child), index));
        }
        Ok(Path { above, leaf: node, before })
    }

    /// The first leaf below a child of a node.
    fn first_leaf(&self, set: &Elements, parent: &Node, index: usize) -> Result<Node, EngineError> {
        let mut node = self.node(set, parent.child(index)?.number, parent.level - 1)?;
        while node.level > 0 {
            node = self.node(set, node.child(0)?.number, node.level - 1)?;
        }
        Ok(node)
    }

    /// How many members of a leaf are before a place.
    fn rank_in_leaf(
        &self,
        set: &Elements,
        leaf: &Node,
        place: SortKey,
    ) -> Result<usize, EngineError> {
        let mut open = 0..0;
        for (index, entry) in leaf.pack.entries().enumerate() {
            match place.order_of(entry) {
                Some(Ordering::Less) => open = index + 1..index + 1,
                Some(_) => break,
                None => open.end = index + 1,
            }
        }
        partition_point(open, &|index| {
            Ok(self.compare_entry(set, leaf.entry(index)?, place)?.is_lt())
        })
    }

    /// The order of a leaf's entry and a place.
    fn compare_entry(
        &self,
        set: &Elements,
        entry: Entry,
        place: SortKey,
    ) -> Result<Ordering, EngineError> {
        match place.order_of(entry) {
            Some(order) => Ok(order),
            None => self.compare_name(set, member_in(entry)?.0.borrowed(), place.name),
        }
    }

    fn node(&self, set: &Elements, number: u64, level: u8) -> Result<Node, EngineError> {
        self.count_passed();
        let draft =
            self.draft_nodes.as_ref().and_then(|nodes| nodes.get(number as usize)?.as_ref());
        let pack = match draft {
            Some((pack, _)) => {
                self.pending.budget.check()?;
                self.pending.budget.add_traffic(cost(&[], pack.bytes()));
                Some(pack.clone())
            }
            None => map::get(&self.engine, &self.pending, &set.node_key(number))?
                .or_else(|| (number == ROOT).then(Bytes::new))
                .and_then(|record| Pack::decode(Kind::SortedSet, record)),
        };
        let pack = pack.ok_or_else(damaged_node)?;
        self.pending
            .budget
            .charge_work(cost(&[], &[]) + pack.bytes().len() as u64 / NODE_BYTES_PER_WORK);
        Ok(Node { number, level, pack })
    }

    /// Writes a child that has grown or shrunk, and changes its parent to match.
    fn write_child(
        &mut self,
        set: &mut Elements,
        parent: &mut Node,
        mut index: usize,
        mut node: Node,
        has_grown: bool,
    ) -> Result<(), EngineError> {
        let bytes = node.pack.bytes().len();
        if bytes == 0 {
            self.write_node(set, &node);
            parent.pack.remove(index..index + 1);
            return Ok(());
        }
        if node.is_too_large() {
            let upper = node.split(set.next_node(), parent, index + 1)?;
            self.write_node(set, &upper);
        } else if !has_grown && bytes <= NODE_BYTES_MAX / 4 && parent.pack.length() > 1 {
            let beside = index.checked_sub(1).unwrap_or(1);
            let other = self.node(set, parent.child(beside)?.number, node.level)?;
            // Room is left, so that the next insertion does not split them again.
            if bytes + other.pack.bytes().len() <= NODE_BYTES_MAX * 3 / 4 {
                let (lower, upper) = if beside < index { (other, node) } else { (node, other) };
                index = index.min(beside);
                node = self.join(set, parent, index + 1, lower, upper)?;
            }
        }
        self.write_node(set, &node);
        parent.recount(index, &node)
    }

    /// Moves the entries of the child at an index to the end of the child before it.
    fn join(
        &mut self,
        set: &Elements,
        parent: &mut Node,
        index: usize,
        mut lower: Node,
        upper: Node,
    ) -> Result<Node, EngineError> {
        let end = lower.pack.length();
        lower.pack.rewrite(end..end, &upper.pack.entries().collect::<Vec<_>>());
        if lower.level > 0 {
            let separator = parent.child(index)?.separator;
            lower.put_child(end, false, Child { separator, ..upper.child(0)? });
        }
        parent.pack.remove(index..index + 1);
        self.pending.set(set.node_key(upper.number), None);
        Ok(lower)
    }

    fn write_root(&mut self, set: &mut Elements, mut root: Node) -> Result<(), EngineError> {
        if root.is_too_large() {
            let mut child = Node { number: set.next_node(), pack: root.pack.clone(), ..root };
            root.level = root.level.checked_add(1).ok_or_else(damaged_node)?;
            root.pack.keep(0..0);
            let lowest = Score::LOWEST.to_be_bytes();
            let separator = Some((&[][..], &lowest[..]));
            root.put_child(0, true, Child { separator, members: 0, number: child.number });
            let upper = child.split(set.next_node(), &mut root, 1)?;
            root.recount(0, &child)?;
            self.write_node(set, &child);
            self.write_node(set, &upper);
        }
        while root.level > 0 && root.pack.length() == 1 {
            let child = self.node(set, root.child(0)?.number, root.level - 1)?;
            self.pending.set(set.node_key(child.number), None);
            root = Node { number: ROOT, ..child };
        }
        set.levels = root.level;
        self.write_node(set, &root);
        Ok(())
    }

    fn write_node(&mut self, set: &Elements, node: &Node) {
        let (place, bytes) = (node.number as usize, node.pack.bytes().len());
        let Some(nodes) = &mut self.draft_nodes else {
            return self.put_node(set.node_key(node.number), &node.pack, bytes);
        };
        nodes.resize(nodes.len().max(place + 1), None);
        let bytes_max = nodes[place].as_ref().map_or(bytes, |(_, before)| bytes.max(*before));
        nodes[place] = Some((node.pack.clone(), bytes_max));
    }

    /// Ends the draft of a tree.
    pub(super) fn write_draft_nodes(&mut self, set: &Elements) {
        for (number, node) in (0..).zip(self.draft_nodes.take().unwrap_or_default()) {
            if let Some((pack, bytes_max)) = node {
                self.put_node(set.node_key(number), &pack, bytes_max);
            }
        }
    }

    /// An empty node is removed.
    fn put_node(&mut self, key: Bytes, pack: &Pack, bytes_max: usize) {
        let record = Some(pack.bytes().clone()).filter(|bytes| !bytes.is_empty());
        let charge = cost(&key, &[]) + bytes_max as u64;
        self.pending.set_often(key, record, charge);
    }
}

/// The score in the value of a leaf's entry, and what stands for a long member.
fn split_value(value: &[u8]) -> (&[u8], &[u8]) {
    value.split_at(value.len().min(size_of::<Score>()))
}

fn member_in((name, value): Entry) -> Result<Member, EngineError> {
    let (score, long) = split_value(value);
    let name = match long {
        [] => Name::Short(Bytes::copy_from_slice(name)),
        long => Name::Long(LongName::decode(long).ok_or_else(damaged_node)?),
    };
    Ok((name, score_in(score)?))
}

/// The first index that is not before something, or the end of the range.
fn partition_point(
    mut open: Range<usize>,
    is_before: &dyn Fn(usize) -> Result<bool, EngineError>,
) -> Result<usize, EngineError> {
    while !open.is_empty() {
        let middle = open.start.midpoint(open.end);
        open = if is_before(middle)? { middle + 1..open.end } else { open.start..middle };
    }
    Ok(open.start)
}

fn damaged_node() -> EngineError {
    damaged("the order of a sorted set", "a node is missing or does not match its parent")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::{Collection, Edge, Named, Range, SortedAction, Span};
    use crate::command::{Command, UnixMillis};

    const KEY: Bytes = Bytes::from_static(b"key");

    fn sorted(action: SortedAction) -> Command {
        Command::Collection(Collection::Sorted { key: KEY, action })
    }

    #[test]
    fn a_tree_that_does_not_match_its_set_is_reported_as_damage() {
        let (mut store, now) = (Store::in_memory(), UnixMillis(1));
        let score = |number: u32| Score::new(number.into()).unwrap();
        let members = (0..200).map(|it| (score(it), it.to_string().into())).collect();
        let add =
            SortedAction::Add { members, condition: Default::default(), counts_changed: false };
        store.apply(now, sorted(add)).unwrap();
        let Ok(mut open) = store.open_value(Kind::SortedSet, &KEY) else { panic!("it is a set") };
        // The tree loses a member, and has more members than the set says.
        store.change_tree(&mut open.elements, score(0), &WholeName::new(b"0"), false).unwrap();
        open.elements.length = 99;
        store.close(open).unwrap();

        let edge = |at| Edge { at: score(at), is_excluded: false };
        let span = Span::Scores { min: edge(10), max: edge(150) };
        let remove = Named::Remove { names: vec!["0".into()] };
        for command in [
            sorted(SortedAction::Rank { member: "100".into(), reversed: true }),
            sorted(SortedAction::Range(Range { span, reversed: true, offset: 0, limit: 9 })),
            Command::Collection(Collection::Named {
                kind: Kind::SortedSet,
                key: KEY,
                action: remove,
            }),
        ] {
            assert!(
                store.apply(now, command.clone()).is_err_and(|it| it.is_damage()),
                "{command:?}"
            );
        }
    }
}
