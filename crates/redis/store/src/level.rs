//! The feature level of each command. A replica halts at a command that it does not know, so a command is proposed only once
//! the cluster has its level.
//!
//! No `match` here has a wildcard: a new command does not compile until it has a level. Give it a level that is not released yet.
//! `wire/tags.txt` records the wire tags of each level.

#![deny(clippy::wildcard_enum_match_arm)]

use crate::all_keys::AllKeys;
use crate::bitmap::{Access, Bitmap, Operator};
use crate::blocking::Block;
use crate::capture::Capture;
use crate::cardinality::Cardinality;
use crate::collection::{Aggregate, Collection, HashAction, ListAction, Named, SortedAction};
use crate::command::{Command, Kind, ONLY_LIVE};
use crate::cross_shard::{CrossShard, Step};
use crate::database::Database;
use crate::dump::Dump;
use crate::eviction::Eviction;
use crate::extended::Extended;
use crate::field_expiry::FieldExpiry;
use crate::geo::Geo;
use crate::lock::Lock;
use crate::message::Message;
use crate::rate_limit::Algorithm;
use crate::script::{Scope, Script};
use crate::slot::Slot;
use crate::sort::Sort;
use crate::statistics::Statistics;
use crate::stream::{Action, GroupAction, Stream};
use crate::task::Task;

/// The cluster's feature levels that changed the Redis keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreLevel {
    /// Strings and expiry.
    #[default]
    Strings = 1,
    /// Hashes, lists, sets and sorted sets.
    Collections = 2,
    /// The [`Extended`] families.
    Extended = 4,
    /// Bounded entries, transactions that abort whole, exact watches, and ranges of names that ignore scores. These rules change
    /// the results of older commands, so a store follows them only after [`Command::RaiseLevel`].
    Bounded = 7,
    /// Scripts and the patterns of `SORT` reach all slots of their shard. The limit of a reply does not apply to elements that
    /// a command only moves, stores or removes.
    ShardWide = 8,
    /// Transactions across shards, and databases. A batch ends at a command that needs another shard.
    CrossShard = 9,
    /// A small collection is one record. Queues of tasks, and event logs.
    Packed = 10,
    /// A store counts its expiring keys. The write commands of Redis 8.
    Counted = 11,
    /// A store knows prefixes of keys that are special.
    Prefixes = 12,
    /// Queues and event logs can be managed, and tasks have priorities and a history. Large values, and 256 databases.
    Managed = 19,
    /// Keys, fields and members may be as long as values, and a command may visit any number of them. Sagas have
    /// workflows. Event logs have metadata and ordered groups, and remember the versions that they have erased.
    Unbounded = 21,
}

impl StoreLevel {
    /// The highest level that this version knows.
    pub const LATEST: StoreLevel = StoreLevel::Unbounded;

    /// The level to use in a cluster with this feature level.
    pub fn of_cluster(number: u64) -> StoreLevel {
        let levels = [
            StoreLevel::Unbounded,
            StoreLevel::Managed,
            StoreLevel::Prefixes,
            StoreLevel::Counted,
            StoreLevel::Packed,
            StoreLevel::CrossShard,
            StoreLevel::ShardWide,
            StoreLevel::Bounded,
            StoreLevel::Extended,
            StoreLevel::Collections,
        ];
        levels.into_iter().find(|level| *level as u64 <= number).unwrap_or_default()
    }
}

impl Command {
    /// The lowest level at which every replica knows this command and all commands in it.
    pub fn level(&self) -> StoreLevel {
        let level = self.level_in_first_databases();
        if self.names_further_database() { level.max(StoreLevel::Managed) } else { level }
    }

    fn level_in_first_databases(&self) -> StoreLevel {
        match self {
            Command::Get { .. }
            | Command::GetMany { .. }
            | Command::GetAndExpire { .. }
            | Command::GetAndDelete { .. }
            | Command::GetRange { .. }
            | Command::Length { .. }
            | Command::Set(_)
            | Command::SetMany { .. }
            | Command::Append { .. }
            | Command::SetRange { .. }
            | Command::Increment { .. }
            | Command::IncrementDecimal { .. }
            | Command::Delete { .. }
            | Command::Exists { .. }
            | Command::Type { .. }
            | Command::Expire { .. }
            | Command::TimeLeft { .. }
            | Command::ExpiryTime { .. }
            | Command::Rename { .. }
            | Command::Copy { .. }
            | Command::Count { .. }
            | Command::Clear { .. }
            | Command::Tick => StoreLevel::Strings,
            Command::Describe { .. } | Command::Version { .. } => StoreLevel::Collections,
            Command::Watch { .. } => StoreLevel::Bounded,
            Command::SetExpiring { .. } => StoreLevel::ShardWide,
            Command::CopyTo { .. } | Command::Move { .. } => StoreLevel::CrossShard,
            Command::InDatabase(_, command) => StoreLevel::CrossShard.max(command.level()),
            Command::RaiseLevel(level) => StoreLevel::Bounded.max(*level),
            Command::Scan(scan) => scan.kind.map_or(StoreLevel::Strings, kind),
            Command::Collection(command) => collection(command),
            Command::Extended(command) => extended(command),
            Command::Batch(commands) | Command::Transaction(commands) => {
                highest(StoreLevel::Strings, commands)
            }
            Command::Guarded { commands, .. } => highest(StoreLevel::Collections, commands),
        }
    }

    /// Rewrites a request into the best form that a level has for it.
    pub fn adapt_to(&mut self, level: StoreLevel) {
        if level < StoreLevel::Unbounded {
            drop_implied_parts(self);
        }
        if level < StoreLevel::ShardWide {
            confine_scripts(self);
        }
        if level < StoreLevel::CrossShard {
            confine_flushes(self);
            self.for_each_stamp(&mut |stamp| *stamp = None);
        }
        if let Command::Clear { limit, .. } = self.unwrapped_mut()
            && level >= StoreLevel::Collections
        {
            *limit |= ONLY_LIVE;
        }
        if level < StoreLevel::Unbounded
            && let Command::Extended(extended) = self
            && let Extended::Message(Message::Listen(request)) = &mut **extended
        {
            request.cursor = None;
        }
        if level < StoreLevel::Bounded {
            watch_by_version(self);
        }
    }
}

/// Takes out of each command what it gets at level 21 without asking, such as the node's limit on strings. That is part of the
/// command, because a transaction across shards is executed twice, and the level may rise in between.
fn drop_implied_parts(command: &mut Command) {
    let command = command.unwrapped_mut();
    if let Command::Batch(commands)
    | Command::Transaction(commands)
    | Command::Guarded { commands, .. } = command
    {
        commands.iter_mut().for_each(drop_implied_parts);
    } else if let Command::Extended(extended) = command {
        if let Extended::CrossShard(CrossShard::Step { step: Step::Run(run), .. }) = &mut **extended
        {
            run.commands.iter_mut().for_each(drop_implied_parts);
        } else if let Extended::Script(Script::Call(call)) = &mut **extended {
            (call.length_max, call.allows_oom) = (None, false);
        } else if let Extended::Task(task) = &mut **extended {
            if let Some(earlier) = task.earlier_form() {
                *task = earlier;
            }
        } else if let Extended::Stream(Stream::Entries { action, .. }) = &mut **extended {
            if let Action::EraseForGood { stream, count } = action {
                *action = Action::Erase { stream: stream.clone(), count: *count };
            }
        } else if let Extended::Bitmap(Bitmap::Write { key, offset, value, .. }) = &**extended {
            let (key, value) = (key.clone(), value.clone());
            *command = match *offset {
                Some(offset) => Command::SetRange { key, offset, value },
                None => Command::Append { key, value },
            };
        }
    }
}

/// Confines each script to one slot. A script that declares keys of several slots would fail halfway, so it keeps its level.
fn confine_scripts(command: &mut Command) {
    if let Command::Batch(commands)
    | Command::Transaction(commands)
    | Command::Guarded { commands, .. } = command
    {
        commands.iter_mut().for_each(confine_scripts);
    } else if let Command::Extended(extended) = command
        && let Extended::Script(Script::Call(call)) = &mut **extended
        && call.keys.windows(2).all(|pair| Slot::of(&pair[0]) == Slot::of(&pair[1]))
    {
        call.scope = Scope::Slot;
    }
}

/// Turns a flush of all databases into one of database 0, for a level that has no other.
fn confine_flushes(command: &mut Command) {
    if let Command::Batch(commands)
    | Command::Transaction(commands)
    | Command::Guarded { commands, .. } = command
    {
        commands.iter_mut().for_each(confine_flushes);
    } else if let Command::Extended(extended) = command
        && let Extended::AllKeys(flush @ AllKeys::ClearAll) = &mut **extended
    {
        *flush = AllKeys::Clear;
    }
}

/// Turns each watch into a read of the key's version, for a level that registers no watches.
fn watch_by_version(command: &mut Command) {
    if let Command::Batch(commands) | Command::Transaction(commands) = command {
        commands.iter_mut().for_each(watch_by_version);
    } else if let Command::Watch { key } = command {
        *command = Command::Version { key: key.clone() };
    }
}

fn highest(own: StoreLevel, commands: &[Command]) -> StoreLevel {
    let others = commands.iter().filter(|command| command.plain_key().is_none());
    others.map(Command::level).fold(own, StoreLevel::max)
}

fn kind(kind: Kind) -> StoreLevel {
    match kind {
        Kind::String => StoreLevel::Strings,
        Kind::Hash | Kind::List | Kind::Set | Kind::SortedSet => StoreLevel::Collections,
        Kind::Stream => StoreLevel::Extended,
        Kind::Tasks => StoreLevel::Packed,
    }
}

fn collection(command: &Collection) -> StoreLevel {
    match command {
        Collection::Combine(combine) if combine.aggregate == Aggregate::Count => {
            StoreLevel::Counted
        }
        Collection::Add { .. }
        | Collection::Draw { .. }
        | Collection::MoveMember { .. }
        | Collection::KeepRange { .. }
        | Collection::Combine(_)
        | Collection::MoveItem { .. }
        | Collection::Pop { .. }
        | Collection::Await { .. } => StoreLevel::Collections,
        Collection::Named { action, .. } => named(action),
        Collection::Hash { action, .. } => hash(action),
        Collection::Sorted { action, .. } => sorted(action),
        Collection::List { action, .. } => list(action),
    }
}

fn named(command: &Named) -> StoreLevel {
    match command {
        Named::Length
        | Named::Get { .. }
        | Named::Remove { .. }
        | Named::All { .. }
        | Named::Page { .. }
        | Named::Sample { .. } => StoreLevel::Collections,
    }
}

fn hash(command: &HashAction) -> StoreLevel {
    match command {
        HashAction::Set { .. }
        | HashAction::Increment { .. }
        | HashAction::IncrementDecimal { .. } => StoreLevel::Collections,
    }
}

fn sorted(command: &SortedAction) -> StoreLevel {
    match command {
        SortedAction::Add { .. }
        | SortedAction::Increment { .. }
        | SortedAction::Rank { .. }
        | SortedAction::Range(_)
        | SortedAction::Count { .. }
        | SortedAction::Remove { .. } => StoreLevel::Collections,
    }
}

fn list(command: &ListAction) -> StoreLevel {
    match command {
        ListAction::Length
        | ListAction::Push { .. }
        | ListAction::Get { .. }
        | ListAction::Range { .. }
        | ListAction::Set { .. }
        | ListAction::Insert { .. }
        | ListAction::Remove { .. }
        | ListAction::Trim { .. }
        | ListAction::Find { .. } => StoreLevel::Collections,
    }
}

fn extended(command: &Extended) -> StoreLevel {
    match command {
        Extended::AllKeys(
            AllKeys::Count | AllKeys::List { .. } | AllKeys::Random { .. } | AllKeys::Clear,
        ) => StoreLevel::ShardWide,
        Extended::AllKeys(AllKeys::ClearAll | AllKeys::Swap { .. }) => StoreLevel::CrossShard,
        Extended::AllKeys(AllKeys::Reserve { .. } | AllKeys::ClearUnreserved { .. }) => {
            StoreLevel::Prefixes
        }
        Extended::Bitmap(command) => bitmap(command),
        Extended::Block(command) => block(command),
        Extended::Capture(
            Capture::Configure { .. } | Capture::Read { .. } | Capture::Advance { .. },
        ) => StoreLevel::Prefixes,
        Extended::Capture(
            Capture::Attach { .. } | Capture::Renew { .. } | Capture::Detach { .. },
        ) => StoreLevel::Unbounded,
        Extended::Cardinality(command) => cardinality(command),
        Extended::CrossShard(CrossShard::Step { step: Step::Run(run), .. }) => {
            highest(StoreLevel::CrossShard, &run.commands)
        }
        Extended::CrossShard(
            CrossShard::ScriptAge { .. }
            | CrossShard::RemoveRanks { .. }
            | CrossShard::Step { step: Step::Page { .. } | Step::IsDecided, .. },
        ) => StoreLevel::Unbounded,
        Extended::CrossShard(
            CrossShard::Step { .. } | CrossShard::Kill | CrossShard::Install(_),
        ) => StoreLevel::CrossShard,
        Extended::Dump(command) => dump(command),
        Extended::Eviction(command) => eviction(command),
        Extended::FieldExpiry(command) => field_expiry(command),
        Extended::Geo(command) => geo(command),
        Extended::Lock(command) => lock(command),
        Extended::Merge(_) => StoreLevel::Unbounded,
        Extended::Message(command) => message(command),
        Extended::Script(command) => script(command),
        Extended::Sort(command) => sort(command),
        Extended::Statistics(Statistics::Slots { .. } | Statistics::Size { .. }) => {
            StoreLevel::Counted
        }
        Extended::Stream(command) => stream(command),
        Extended::Task(command) => task(command),
        Extended::RateLimit(command) => rate_limit(&command.algorithm),
    }
}

fn bitmap(command: &Bitmap) -> StoreLevel {
    let is_far = |access: &Access| access.offset / 8 >= crate::command::VALUE_BYTES_MAX as u64;
    match command {
        Bitmap::Fields { accesses, .. } if accesses.iter().any(is_far) => StoreLevel::CrossShard,
        Bitmap::Fields { .. } | Bitmap::Count { .. } | Bitmap::Find { .. } => StoreLevel::Extended,
        Bitmap::Write { .. } => StoreLevel::Unbounded,
        Bitmap::Combine { operator, .. } => match operator {
            Operator::And | Operator::Or | Operator::Xor | Operator::Not => StoreLevel::Extended,
            Operator::OnlyFirst | Operator::OnlyOthers | Operator::FirstAndAny | Operator::One => {
                StoreLevel::Counted
            }
        },
    }
}

fn block(command: &Block) -> StoreLevel {
    match command {
        Block::Poll(poll) | Block::Proxy(poll) => StoreLevel::CrossShard.max(poll.attempt.level()),
        Block::Take { attempt, .. } => StoreLevel::CrossShard.max(attempt.level()),
        Block::Leave(_) | Block::Settle(_) | Block::SharedPoll(_) => StoreLevel::CrossShard,
    }
}

fn cardinality(command: &Cardinality) -> StoreLevel {
    match command {
        Cardinality::Add { .. } | Cardinality::Count { .. } | Cardinality::Merge { .. } => {
            StoreLevel::Extended
        }
    }
}

fn dump(command: &Dump) -> StoreLevel {
    match command {
        Dump::Whole { .. }
        | Dump::Part { .. }
        | Dump::HasDeadlines { .. }
        | Dump::Restore { .. } => StoreLevel::Extended,
        Dump::Import { commands, .. } => highest(StoreLevel::Extended, commands),
    }
}

fn eviction(command: &Eviction) -> StoreLevel {
    match command {
        Eviction::Report { .. } => StoreLevel::CrossShard,
        Eviction::Usage { .. }
        | Eviction::Configure { .. }
        | Eviction::Adopt { .. }
        | Eviction::Evict { .. }
        | Eviction::Refuse { .. }
        | Eviction::Access { .. } => StoreLevel::Extended,
    }
}

fn field_expiry(command: &FieldExpiry) -> StoreLevel {
    match command {
        FieldExpiry::Times { .. }
        | FieldExpiry::Expire { .. }
        | FieldExpiry::Get { .. }
        | FieldExpiry::Set { .. } => StoreLevel::Extended,
    }
}

fn geo(command: &Geo) -> StoreLevel {
    match command {
        Geo::Distance { .. } | Geo::Search(_) => StoreLevel::Extended,
    }
}

fn lock(command: &Lock) -> StoreLevel {
    match command {
        Lock::Acquire { .. }
        | Lock::Extend { .. }
        | Lock::Release { .. }
        | Lock::Holder { .. }
        | Lock::SetFenced { .. }
        | Lock::Peek { .. }
        | Lock::Lease { .. }
        | Lock::Fill { .. }
        | Lock::SetIfEqual { .. }
        | Lock::DeleteIfEqual { .. } => StoreLevel::Extended,
        Lock::SetIf { .. } | Lock::DeleteIf { .. } | Lock::Digest { .. } => StoreLevel::Counted,
    }
}

fn message(command: &Message) -> StoreLevel {
    match command {
        Message::Publish(message) if message.stamp.is_some() => StoreLevel::CrossShard,
        Message::Listen(request) if request.cursor.is_some() => StoreLevel::Unbounded,
        Message::Enroll { .. } | Message::AwaitListeners => StoreLevel::Unbounded,
        Message::Count { .. }
        | Message::List { .. }
        | Message::Sign { .. }
        | Message::Notify { .. }
        | Message::Publish(_)
        | Message::Listen(_) => StoreLevel::Extended,
    }
}

fn rate_limit(command: &Algorithm) -> StoreLevel {
    match command {
        Algorithm::Bucket { .. } | Algorithm::Window { .. } => StoreLevel::Extended,
    }
}

fn script(command: &Script) -> StoreLevel {
    match command {
        Script::Call(call) if call.length_max.is_some() => StoreLevel::Unbounded,
        Script::Call(call) if call.database != Database::FIRST => StoreLevel::CrossShard,
        Script::Call(call) if call.stamp.is_some() => StoreLevel::CrossShard,
        Script::Call(call) if call.scope == Scope::Shard => StoreLevel::ShardWide,
        Script::Remember { .. } => StoreLevel::Managed,
        Script::Call(_)
        | Script::Keep { .. }
        | Script::Fetch { .. }
        | Script::Flush
        | Script::Catalog { .. }
        | Script::SetCatalog { .. } => StoreLevel::Extended,
    }
}

fn sort(command: &Sort) -> StoreLevel {
    match command {
        Sort::Elements(sorting) if !sorting.stays_in_slot() => StoreLevel::ShardWide,
        Sort::Subsequence { .. } | Sort::Rank { .. } | Sort::Elements(_) => StoreLevel::Extended,
    }
}

fn stream(command: &Stream) -> StoreLevel {
    match command {
        Stream::Read { .. } | Stream::ReadGroup { .. } | Stream::Await { .. } => {
            StoreLevel::Extended
        }
        Stream::Entries { action, .. } => stream_entries(action),
        Stream::Group { action, .. } => stream_group(action),
    }
}

pub(crate) fn task(command: &Task) -> StoreLevel {
    match command {
        Task::Add { .. }
        | Task::Claim { .. }
        | Task::Extend { .. }
        | Task::Done { .. }
        | Task::Fail { .. }
        | Task::Cancel { .. }
        | Task::Retry { .. }
        | Task::Info { .. }
        | Task::Count { .. }
        | Task::List { .. }
        | Task::Await { .. }
        | Task::Sweep { .. } => StoreLevel::Packed,
        Task::Put { .. }
        | Task::ClaimTentatively { .. }
        | Task::Forget { .. }
        | Task::RetryAll { .. }
        | Task::Configure { .. }
        | Task::Figures { .. } => StoreLevel::Managed,
        Task::Define { .. }
        | Task::ClaimStep { .. }
        | Task::AwaitStep { .. }
        | Task::Postpone { .. }
        | Task::Release { .. }
        | Task::Signal { .. }
        | Task::GiveUp { .. }
        | Task::RetryFailed { .. }
        | Task::ListFailing { .. } => StoreLevel::Unbounded,
    }
}

fn stream_entries(command: &Action) -> StoreLevel {
    match command {
        Action::Add { .. }
        | Action::Length
        | Action::Range { .. }
        | Action::Delete { .. }
        | Action::SetId { .. }
        | Action::Info
        | Action::FullInfo { .. }
        | Action::Groups
        | Action::Trim(_) => StoreLevel::Extended,
        Action::Append { .. } | Action::Events { .. } => StoreLevel::Packed,
        Action::EventsBack { .. }
        | Action::Version { .. }
        | Action::Streams { .. }
        | Action::Erase { .. } => StoreLevel::Managed,
        Action::AppendWithMetadata { .. }
        | Action::EventsWithMetadata { .. }
        | Action::EraseForGood { .. }
        | Action::AwaitEvent { .. } => StoreLevel::Unbounded,
        Action::Remove { .. } | Action::TrimReferenced { .. } | Action::AddAndTrim { .. } => {
            StoreLevel::Counted
        }
    }
}

fn stream_group(command: &GroupAction) -> StoreLevel {
    match command {
        GroupAction::Create { .. }
        | GroupAction::Destroy
        | GroupAction::PendingSummary
        | GroupAction::Pending { .. }
        | GroupAction::Claim { .. }
        | GroupAction::AutoClaim { .. }
        | GroupAction::Consumers
        | GroupAction::Move(_)
        | GroupAction::AddConsumer(_)
        | GroupAction::RemoveConsumer(_)
        | GroupAction::Acknowledge(_) => StoreLevel::Extended,
        GroupAction::GiveBack { .. } => StoreLevel::Counted,
        GroupAction::CreateOrdered { .. } => StoreLevel::Unbounded,
    }
}
