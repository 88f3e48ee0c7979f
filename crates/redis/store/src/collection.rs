//! What a shard can be asked about hashes, lists, sets and sorted sets. A small one is one record. In a larger one each
//! element is stored by itself, so that a command on one of a million costs what it costs on one of a thousand.
//!
//! What a client calls a field or a member is a *name* here: the elements of hashes, sets and sorted sets are found by it.
//! Where chance decides, the command brings a seed, so that all replicas choose the same.

use bytes::Bytes;

use crate::command::Kind;
use crate::number::Decimal;
use crate::score::Score;

/// The most elements that one command reads, copies or builds below level 21. From there on, a longer transaction or write leaves
/// the event loop, and further elements count as [memory](crate::large::overhead_bytes).
pub const ELEMENTS_MAX: u64 = 1 << 20;
/// The most fields of a hash that is one record, and keeps the order of their insertion.
pub const PACKED_FIELDS_MAX: usize = 512;
/// The most elements of a list, a set or a sorted set that is one record.
pub const PACKED_ELEMENTS_MAX: usize = 128;
/// The most bytes of the elements in such a record, with 2 to 4 for the lengths of each. Every change writes all of them.
pub const PACKED_BYTES_MAX: usize = 8 << 10;

/// A command on values with elements. A key without a value counts as an empty one, and a value that loses its last element is
/// deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Collection {
    /// Does something that hashes, sets and sorted sets have in common.
    Named {
        /// Which of the three it must be.
        kind: Kind,
        /// Its key.
        key: Bytes,
        /// What to do.
        action: Named,
    },
    /// Does something to a hash.
    Hash {
        /// Its key.
        key: Bytes,
        /// What to do.
        action: HashAction,
    },
    /// Adds members to a set, and answers how many are new.
    Add {
        /// Its key.
        key: Bytes,
        /// The members.
        members: Vec<Bytes>,
    },
    /// Takes members out of a set by chance, and answers them.
    Draw {
        /// Its key.
        key: Bytes,
        /// How many.
        count: u64,
        /// Decides which.
        seed: u64,
    },
    /// Moves a member from one set to another. Answers 1 if it was there, and else 0.
    MoveMember {
        /// The set that loses it.
        from: Bytes,
        /// The set that gets it.
        to: Bytes,
        /// The member.
        member: Bytes,
    },
    /// Does something to a sorted set.
    Sorted {
        /// Its key.
        key: Bytes,
        /// What to do.
        action: SortedAction,
    },
    /// Keeps a part of a sorted set as another one, and answers its length.
    KeepRange {
        /// The sorted set that is read.
        from: Bytes,
        /// The key that is written over.
        to: Bytes,
        /// The part.
        range: Range,
    },
    /// Combines sets or sorted sets.
    Combine(Combine),
    /// Does something to a list.
    List {
        /// Its key.
        key: Bytes,
        /// What to do.
        action: ListAction,
    },
    /// Moves the element at one end of a list to an end of another list, or of the same. Answers the element, or `Missing`.
    MoveItem {
        /// The list that loses it.
        from: Bytes,
        /// The list that gets it.
        to: Bytes,
        /// From which end it is taken.
        taken: End,
        /// To which end it goes.
        put: End,
    },
    /// Takes elements off an end of the first of some values that has any. Answers its key and a list of the elements, or
    /// `Missing`. Each element of a sorted set is followed by its score.
    Pop {
        /// `List` or `SortedSet`.
        kind: Kind,
        /// The keys, in the order in which they are tried.
        keys: Vec<Bytes>,
        /// From which end.
        from: End,
        /// How many at most.
        count: u64,
    },
    /// Answers which of some values has elements, and how many, or `Missing`. The shard may take some time for the answer, until
    /// there is one.
    Await {
        /// `List` or `SortedSet`.
        kind: Kind,
        /// The keys.
        keys: Vec<Bytes>,
        /// Since when the client waits: who has waited for longer is answered first.
        since: u64,
    },
}

/// See [`Collection::Named`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Named {
    /// Counts the elements.
    Length,
    /// Answers for each name what belongs to it: a value, a score or `Done` for a member of a set. `Missing` where there is no
    /// such element.
    Get {
        /// The names.
        names: Vec<Bytes>,
    },
    /// Removes elements, and answers how many there were.
    Remove {
        /// Their names.
        names: Vec<Bytes>,
    },
    /// Answers all elements.
    All {
        /// What of them.
        part: Part,
    },
    /// Answers some elements, with their values, and where to go on: 0 behind the last one. An element that is there during the
    /// whole walk is found at least once.
    Page {
        /// Where to begin: 0, or what the last page answered.
        from: u64,
        /// After how many elements to return, whether they match or not.
        limit: u32,
        /// Which names to answer, if not all: see [`crate::pattern`].
        pattern: Option<Bytes>,
    },
    /// Answers elements by chance.
    Sample {
        /// How many different ones; or, if negative, how many that may repeat.
        count: i64,
        /// Decides which.
        seed: u64,
        /// What of them.
        part: Part,
    },
}

/// What is told of elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Their names.
    Names,
    /// Their values.
    Values,
    /// Each name, followed by its value or score.
    Both,
}

/// See [`Collection::Hash`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashAction {
    /// Sets fields, and answers how many are new.
    Set {
        /// Their names and values. Of two with one name, the later counts.
        fields: Vec<(Bytes, Bytes)>,
        /// Whether to leave fields as they are that exist.
        only_if_missing: bool,
    },
    /// Adds to an integer, and answers the sum.
    Increment {
        /// The field that holds it.
        field: Bytes,
        /// What is added.
        by: i64,
    },
    /// Adds to a decimal number, and answers the sum.
    IncrementDecimal {
        /// The field that holds it.
        field: Bytes,
        /// What is added.
        by: Decimal,
    },
}

/// See [`Collection::Sorted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SortedAction {
    /// Gives members their scores.
    Add {
        /// The members.
        members: Vec<(Score, Bytes)>,
        /// When to leave a member as it is.
        condition: AddCondition,
        /// Whether members count in the answer that had another score, and not only new ones.
        counts_changed: bool,
    },
    /// Adds to the score of a member, and answers the new score, or `Missing` if the condition did not hold.
    Increment {
        /// The member.
        member: Bytes,
        /// What is added. A new member begins at 0.
        by: Score,
        /// When to leave it as it is.
        condition: AddCondition,
    },
    /// Answers how many members are before one, or `Missing`.
    Rank {
        /// The member.
        member: Bytes,
        /// Whether to count those behind it instead.
        reversed: bool,
    },
    /// Answers members in order, each followed by its score.
    Range(Range),
    /// Counts members.
    Count {
        /// Which.
        span: Span,
    },
    /// Removes members, and answers how many there were.
    Remove {
        /// Which.
        span: Span,
    },
}

/// When a member of a sorted set may get a score.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddCondition {
    /// Only if it is new.
    pub only_new: bool,
    /// Only if it is not.
    pub only_existing: bool,
    /// If it is not new, only a higher score.
    pub only_higher: bool,
    /// If it is not new, only a lower score.
    pub only_lower: bool,
}

/// Some members of a sorted set in a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Span {
    /// By their place. A negative number counts from the end. The last one is included.
    Ranks {
        /// The first.
        start: i64,
        /// The last.
        end: i64,
    },
    /// By their score.
    Scores {
        /// The lowest.
        min: Edge<Score>,
        /// The highest.
        max: Edge<Score>,
    },
    /// By their name. These are in one row only if all have the same score.
    Names {
        /// The first; none for the first of all.
        min: Option<Edge<Bytes>>,
        /// The last; none for the last of all.
        max: Option<Edge<Bytes>>,
    },
}

/// An end of a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edge<T> {
    /// What is at the end.
    pub at: T,
    /// Whether that is not a part of the span.
    pub is_excluded: bool,
}

/// A part of a sorted set, in one of two directions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Which members.
    pub span: Span,
    /// Whether the last one comes first. Then ranks count from the end, too.
    pub reversed: bool,
    /// How many of them to leave out at the beginning.
    pub offset: u64,
    /// How many to answer at most.
    pub limit: u64,
}

/// See [`Collection::Combine`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Combine {
    /// `Set`, or `SortedSet`; a set among sorted ones has the scores 1.
    pub kind: Kind,
    /// Which members are in the result.
    pub how: How,
    /// The keys.
    pub keys: Vec<Bytes>,
    /// By what the scores of each are multiplied; by 1 if it is empty.
    pub weights: Vec<Score>,
    /// What becomes of a member's scores.
    pub aggregate: Aggregate,
    /// What becomes of the result.
    pub then: Then,
}

/// Which members are in a combination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    /// Those of all.
    Intersection,
    /// Those of any.
    Union,
    /// Those of the first that no other has.
    Difference,
}

/// What becomes of the scores that a member has in several sorted sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Aggregate {
    /// They are added.
    #[default]
    Sum,
    /// The lowest counts.
    Lowest,
    /// The highest counts.
    Highest,
    /// They are ignored, and the weights of the sets are added.
    Count,
}

/// What becomes of a combination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Then {
    /// It is answered: the members, each followed by its score if they are sorted.
    Tell,
    /// Its members are counted.
    Count {
        /// How far; 0 for all.
        limit: u64,
    },
    /// It is written over a key, and its length answered.
    Keep {
        /// The key.
        to: Bytes,
    },
}

/// An end of a list or of a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The beginning of a list, and the lowest score.
    First,
    /// The end of a list, and the highest score.
    Last,
}

/// See [`Collection::List`]. An index counts from 0, and a negative one from the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListAction {
    /// Counts the elements.
    Length,
    /// Adds elements, one after the other, and answers the length.
    Push {
        /// The elements.
        values: Vec<Bytes>,
        /// At which end.
        to: End,
        /// Whether to do nothing if there is no such list.
        only_if_exists: bool,
    },
    /// Answers an element, or `Missing`.
    Get {
        /// Its index.
        index: i64,
    },
    /// Answers elements in a row.
    Range {
        /// The index of the first.
        start: i64,
        /// The index of the last.
        end: i64,
    },
    /// Writes over an element.
    Set {
        /// Its index.
        index: i64,
        /// What it becomes.
        value: Bytes,
    },
    /// Inserts an element beside the first one with a value. Answers the length, -1 if there is no such element, and 0 if there
    /// is no such list.
    Insert {
        /// The value that is looked for.
        pivot: Bytes,
        /// The new element.
        value: Bytes,
        /// Whether it comes behind the other.
        is_behind: bool,
    },
    /// Removes elements with a value, and answers how many.
    Remove {
        /// How many at most; 0 for all. If negative, it begins at the end.
        count: i64,
        /// The value.
        value: Bytes,
    },
    /// Removes all elements but some in a row.
    Trim {
        /// The index of the first that stays.
        start: i64,
        /// The index of the last that stays.
        end: i64,
    },
    /// Answers the indexes of elements with a value.
    Find {
        /// The value.
        value: Bytes,
        /// With which of them to begin, counted from 1. If negative, it is counted, and looked, from the end.
        rank: i64,
        /// How many to answer; 0 for all.
        count: u64,
        /// How many elements to look at; 0 for all.
        limit: u64,
    },
}

impl Collection {
    /// As [`Command::is_read`](crate::Command::is_read).
    pub(crate) fn is_read(&self) -> bool {
        match self {
            Collection::Named { action, .. } => !matches!(action, Named::Remove { .. }),
            Collection::Sorted { action, .. } => matches!(
                action,
                SortedAction::Rank { .. } | SortedAction::Range(_) | SortedAction::Count { .. }
            ),
            Collection::Combine(combine) => !matches!(combine.then, Then::Keep { .. }),
            Collection::Await { .. } => true,
            Collection::List { action, .. } => matches!(
                action,
                ListAction::Length
                    | ListAction::Get { .. }
                    | ListAction::Range { .. }
                    | ListAction::Find { .. }
            ),
            Collection::Hash { .. }
            | Collection::Add { .. }
            | Collection::Draw { .. }
            | Collection::MoveMember { .. }
            | Collection::KeepRange { .. }
            | Collection::MoveItem { .. }
            | Collection::Pop { .. } => false,
        }
    }

    /// As [`Command::takes_room`](crate::Command::takes_room).
    pub(crate) fn takes_room(&self) -> bool {
        match self {
            Collection::Draw { .. } | Collection::Pop { .. } => false,
            Collection::Named { .. } => false,
            Collection::Sorted { action: SortedAction::Remove { .. }, .. } => false,
            Collection::List { action, .. } => matches!(
                action,
                ListAction::Push { .. } | ListAction::Set { .. } | ListAction::Insert { .. }
            ),
            other => !other.is_read(),
        }
    }

    /// As [`Command::gives_values`](crate::Command::gives_values).
    pub(crate) fn gives_values(&self) -> bool {
        match self {
            Collection::Named { action, .. } => {
                !matches!(action, Named::Length | Named::Remove { .. })
            }
            Collection::Sorted { action, .. } => matches!(action, SortedAction::Range(_)),
            Collection::Combine(combine) => combine.then == Then::Tell,
            Collection::List { action, .. } => {
                matches!(action, ListAction::Get { .. } | ListAction::Range { .. })
            }
            Collection::Draw { .. } | Collection::MoveItem { .. } | Collection::Pop { .. } => true,
            _ => false,
        }
    }

    /// Visits each of its keys.
    pub(crate) fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Collection::Named { key, .. }
            | Collection::Hash { key, .. }
            | Collection::Add { key, .. }
            | Collection::Draw { key, .. }
            | Collection::Sorted { key, .. }
            | Collection::List { key, .. } => visit(key),
            Collection::MoveMember { from, to, .. }
            | Collection::KeepRange { from, to, .. }
            | Collection::MoveItem { from, to, .. } => {
                visit(from);
                visit(to);
            }
            Collection::Pop { keys, .. } | Collection::Await { keys, .. } => {
                keys.iter().for_each(visit);
            }
            Collection::Combine(Combine { keys, then, .. }) => {
                if let Then::Keep { to } = then {
                    visit(to);
                }
                keys.iter().for_each(visit);
            }
        }
    }

    /// About how many bytes of names and values it brings.
    pub(crate) fn bytes(&self) -> usize {
        let all = |values: &[Bytes]| values.iter().map(Bytes::len).sum();
        match self {
            Collection::Named {
                action: Named::Get { names } | Named::Remove { names }, ..
            } => all(names),
            Collection::Add { members, .. } => all(members),
            Collection::Hash { action: HashAction::Set { fields, .. }, .. } => {
                fields.iter().map(|(name, value)| name.len() + value.len()).sum()
            }
            Collection::Sorted { action: SortedAction::Add { members, .. }, .. } => {
                members.iter().map(|(_, member)| member.len()).sum()
            }
            Collection::List { action, .. } => match action {
                ListAction::Push { values, .. } => all(values),
                ListAction::Set { value, .. }
                | ListAction::Remove { value, .. }
                | ListAction::Find { value, .. } => value.len(),
                ListAction::Insert { pivot, value, .. } => pivot.len() + value.len(),
                _ => 0,
            },
            _ => 0,
        }
    }
}
