//! Commands that need whole values of several shards, such as `RENAME`, `SUNIONSTORE`, `BITOP` and `SORT … BY`.
//!
//! The coordinator copies the sources into an empty store of its own, executes the command there, and installs the result in the
//! destination's shard. So the store's code decides every reply.

use bytes::Bytes;
use quorate_core::{SortedSet, UnixMillis};
use quorate_redis::collection::{
    AddCondition, Collection, Combine, How, Named, Part, Range, SortedAction, Span,
};
use quorate_redis::command::{KEY_BYTES_MAX, Kind, WRITTEN_BYTES_MAX};
use quorate_redis::database::Database;
use quorate_redis::export::{COPY_TO, Export, RENAME_TO, destination, renamed_from};
use quorate_redis::extended::Extended;
use quorate_redis::score::Score;
use quorate_redis::sort::{Lookup, Sort, Sorting};
use quorate_redis::store::{Fork, stored_event};
use quorate_redis::{Command, Refusal, Reply};

use crate::attempt::{Attempt, Stop, memory_of};
use crate::commands::{length, named};
use crate::coordinator::keys_of;
use crate::{Cluster, Resource, Unavailable};

/// How many keys are read in one round trip: of a command, and of the patterns of `SORT`, whose values are usually short.
const SOURCES_AT_ONCE: usize = 2;
const LOOKUPS_AT_ONCE: usize = 256;

/// How many bytes a command may copy without [`Resource::Copies`].
const FREE_BYTES: u64 = 1 << 20;

/// Up to how many members of one set are looked up in the others, instead of copying those.
const PROBES_MAX: i64 = 1 << 16;

impl<C: Cluster> Attempt<'_, C> {
    pub(crate) async fn on_values(
        &mut self,
        database: Database,
        command: &Command,
    ) -> Result<Reply, Stop> {
        let reply = self.on_copies(database, command).await;
        (self.first_parts, self.copies) = (None, None);
        reply
    }

    async fn on_copies(&mut self, database: Database, command: &Command) -> Result<Reply, Stop> {
        match command {
            Command::Rename { from, to, only_if_missing } => {
                self.rename(database, from, to, *only_if_missing).await
            }
            Command::Copy { from, to, replace } => {
                self.copy((database, from), (database, to), *replace).await
            }
            Command::CopyTo { from, to, database: other, replace } => {
                self.copy((database, from), (*other, to), *replace).await
            }
            Command::Collection(Collection::KeepRange { from, to, range }) => {
                self.keep_range(database, from, to, range).await
            }
            _ => {
                let sources = self.sources(database, command).await?;
                self.compute(database, sources, command.clone()).await
            }
        }
    }

    async fn rename(
        &mut self,
        database: Database,
        from: &Bytes,
        to: &Bytes,
        only_if_missing: bool,
    ) -> Result<Reply, Stop> {
        Ok(
            match self
                .transfer((database, from), (database, to), !only_if_missing, RENAME_TO)
                .await?
            {
                None => Reply::Refused(Refusal::NoSuchKey),
                Some(false) => Reply::Integer(0),
                Some(true) => {
                    self.queue(renamed_from(from).in_database(database))?;
                    if only_if_missing { Reply::Integer(1) } else { Reply::Done }
                }
            },
        )
    }

    async fn copy(
        &mut self,
        from: (Database, &Bytes),
        to: (Database, &Bytes),
        replaces: bool,
    ) -> Result<Reply, Stop> {
        Ok(Reply::Integer((self.transfer(from, to, replaces, COPY_TO).await? == Some(true)).into()))
    }

    /// Copies a value. Returns whether it did; none if there is no value.
    async fn transfer(
        &mut self,
        from: (Database, &Bytes),
        to: (Database, &Bytes),
        replaces: bool,
        event: &'static str,
    ) -> Result<Option<bool>, Stop> {
        let exists = self.queue(Command::Exists { keys: vec![to.1.clone()] }.in_database(to.0))?;
        let mut values = self.export(from.0, [from.1.clone()].into(), 1).await?;
        let is_free = self.take(exists) == Reply::Integer(0) || replaces;
        let Some(mut value) = values.pop() else { return Ok(None) };
        if is_free {
            value.key = to.1.clone();
            self.install(to.0, value, event.into()).await?;
        }
        Ok(Some(is_free))
    }

    /// Copies only the range, however large the sorted set is.
    async fn keep_range(
        &mut self,
        database: Database,
        from: &Bytes,
        to: &Bytes,
        range: &Range,
    ) -> Result<Reply, Stop> {
        let read =
            Collection::Sorted { key: from.clone(), action: SortedAction::Range(range.clone()) };
        let members = match self.fetch([Command::Collection(read).in_database(database)]).await? {
            [Reply::List(members)] => members,
            [refused] => return Ok(refused),
        };
        let source = add_members(
            Kind::SortedSet,
            from,
            members.chunks_exact(2).map(|pair| (&pair[0], &pair[1])),
        );
        let span = Span::Ranks { start: 0, end: -1 };
        let range = Range { span, reversed: false, offset: 0, limit: u64::MAX };
        let keep = Collection::KeepRange { from: from.clone(), to: to.clone(), range };
        self.compute(database, vec![source], Command::Collection(keep)).await
    }

    /// The commands that give an empty store all that a command reads.
    async fn sources(
        &mut self,
        database: Database,
        command: &Command,
    ) -> Result<Vec<Command>, Stop> {
        if let Command::Collection(Collection::Combine(combine)) = command
            && let Some(sources) = self.probe(database, combine).await?
        {
            return Ok(sources);
        }
        let mut keys = keys_of(command);
        if let Some((to, false)) = destination(command)
            && let Some(place) = keys.iter().position(|key| key == to)
        {
            keys.remove(place);
        }
        let mut values = self.export(database, keys.into_iter().collect(), SOURCES_AT_ONCE).await?;
        if let Command::Extended(extended) = command
            && let Extended::Sort(Sort::Elements(sorting)) = &**extended
        {
            let keys = self.looked_up(database, sorting).await?;
            values.extend(self.export(database, keys, LOOKUPS_AT_ONCE).await?);
        }
        Ok(values.into_iter().flat_map(|value| value.installs(&Bytes::new())).collect())
    }

    /// An intersection or a difference needs only the members of one set. None if the sets are to be copied whole.
    async fn probe(
        &mut self,
        database: Database,
        combine: &Combine,
    ) -> Result<Option<Vec<Command>>, Stop> {
        // Scores are added in the order of the sets' sizes, and the rounding of a sum of three depends on that.
        let adds_many = combine.how == How::Intersection
            && combine.kind == Kind::SortedSet
            && combine.keys.len() > 2;
        if combine.how == How::Union || adds_many {
            return Ok(None);
        }
        let lengths = |key| {
            [length(Kind::Set, key), length(combine.kind, key)]
                .map(|read| read.in_database(database))
        };
        let reads = combine.keys.iter().flat_map(lengths).collect();
        let mut sets = Vec::new();
        for (key, lengths) in combine.keys.iter().zip(self.fetch_all(reads).await?.chunks(2)) {
            sets.push(match lengths {
                [Reply::Integer(length), _] => (*length, Kind::Set, key),
                [_, Reply::Integer(length)] => (*length, combine.kind, key),
                _ => return Ok(None),
            });
        }
        let base = if combine.how == How::Difference { sets.first() } else { sets.iter().min() };
        let total: i64 = sets.iter().map(|(length, ..)| length).sum();
        let is_cheaper =
            |length: i64| length <= PROBES_MAX && 2 * length * (sets.len() as i64) < total;
        let Some((_, kind, key)) = base.filter(|(length, ..)| is_cheaper(*length)) else {
            return Ok(None);
        };
        let read = named(*kind, key, Named::All { part: Part::Names }).in_database(database);
        let [Reply::List(members)] = self.fetch([read]).await? else { return Err(unsupported()) };
        let (mut sources, mut bytes) = (Vec::new(), 0);
        for (_, kind, key) in sets {
            let read =
                named(kind, key, Named::Get { names: strings(&members) }).in_database(database);
            let [Reply::List(found)] = self.fetch([read]).await? else { return Err(unsupported()) };
            spend(&mut bytes, members.iter().map(memory_of).sum())?;
            sources.push(add_members(kind, key, members.iter().zip(&found)));
        }
        Ok(Some(sources))
    }

    /// The keys that the patterns of a sorting name.
    async fn looked_up(
        &mut self,
        database: Database,
        sorting: &Sorting,
    ) -> Result<SortedSet<Bytes>, Stop> {
        let mut elements = Sorting { get: vec![Lookup::Element], to: None, ..sorting.clone() };
        if let Some(Lookup::Key { .. }) = sorting.by {
            (elements.by, elements.offset, elements.limit) = (None, 0, u64::MAX);
        }
        let read = Command::from(Extended::Sort(Sort::Elements(elements))).in_database(database);
        let (mut keys, mut bytes) = (SortedSet::new(), 0);
        let [Reply::List(elements)] = self.fetch([read]).await? else { return Ok(keys) };
        for lookup in sorting.by.iter().chain(&sorting.get) {
            let Lookup::Key { prefix, suffix, .. } = lookup else { continue };
            for element in strings(&elements) {
                let key = [&prefix[..], &element, suffix].concat();
                spend(&mut bytes, key.len() + size_of::<Export>())?;
                if key.len() <= KEY_BYTES_MAX || !self.plan.has_only_short_keys {
                    keys.insert(key.into());
                }
            }
        }
        Ok(keys)
    }

    /// The values of those keys that have one.
    async fn export(
        &mut self,
        database: Database,
        keys: SortedSet<Bytes>,
        at_once: usize,
    ) -> Result<Vec<Export>, Stop> {
        let (mut values, mut bytes) = (Vec::from_iter(keys.into_iter().map(Export::of)), 0);
        if self.first_parts.is_none() {
            self.first_parts = self.cluster.reserve(Resource::FirstParts).await;
        }
        for some in values.chunks_mut(at_once) {
            while some.iter().any(|value| !value.is_complete()) {
                if bytes > FREE_BYTES && self.copies.is_none() {
                    self.copies = self.cluster.reserve(Resource::Copies).await;
                }
                let reads = some
                    .iter()
                    .filter_map(Export::read)
                    .map(|read| read.in_database(database))
                    .collect();
                let replies = self.fetch_all(reads).await?;
                for (value, reply) in
                    some.iter_mut().filter(|value| !value.is_complete()).zip(replies)
                {
                    spend(&mut bytes, reply.bytes())?;
                    value.add(reply).map_err(Stop::Reply)?;
                }
            }
        }
        values.retain(Export::exists);
        Ok(values)
    }

    /// Sends one part at a time, so that each fits into a message.
    async fn install(
        &mut self,
        database: Database,
        value: Export,
        event: Bytes,
    ) -> Result<(), Stop> {
        for (place, command) in value.installs(&event).into_iter().enumerate() {
            let ticket = self.queue(command.in_database(database))?;
            if place > 0 || event == RENAME_TO {
                self.flush_moves().await?
            } else {
                self.flush().await?
            }
            if let refused @ Reply::Refused(_) = self.take(ticket) {
                return Err(Stop::Reply(refused));
            }
        }
        Ok(())
    }

    /// Executes a command on copies of its sources, and installs its result.
    async fn compute(
        &mut self,
        database: Database,
        sources: Vec<Command>,
        command: Command,
    ) -> Result<Reply, Stop> {
        let (at, event) = (self.at, stored_event(&command));
        let computed = self.cluster.compute(move || execute_on_copies(at, sources, command)).await;
        let (reply, result) = computed
            .ok_or_else(|| Stop::Failed(Unavailable::NotDone("the node has stopped".into())))??;
        if let Some(result) = result {
            self.install(database, result, event).await?;
        }
        Ok(reply)
    }
}

/// Returns the reply, and the new value of the command's destination.
fn execute_on_copies(
    at: UnixMillis,
    sources: Vec<Command>,
    command: Command,
) -> Result<(Reply, Option<Export>), Stop> {
    let (mut store, mut result) =
        (Fork::empty(at), destination(&command).map(|(key, _)| Export::of(key.clone())));
    let replies = match store.run(&sources, None).map_err(|_| unsupported())? {
        Reply::List(replies) => replies,
        limit => return Err(Stop::Reply(limit)),
    };
    if let Some(refused) = replies.into_iter().find(|reply| matches!(reply, Reply::Refused(_))) {
        return Err(Stop::Reply(refused));
    }
    let reply = store.compute(&command).map_err(|_| unsupported())?;
    if reply.is_beyond_limit() {
        return Err(Stop::Reply(reply));
    }
    // Any other reply is an error, which leaves the destination as it is.
    result.take_if(|_| !matches!(reply, Reply::Integer(_) | Reply::Done));
    while let Some(value) = &mut result
        && let Some(read) = value.read()
    {
        value.add(store.read(&read).map_err(|_| unsupported())?).map_err(Stop::Reply)?;
    }
    Ok((reply, result))
}

/// The command that adds members, each with its score, or with `Done` in a set. Those with `Missing` are left out.
fn add_members<'a>(
    kind: Kind,
    key: &Bytes,
    members: impl Iterator<Item = (&'a Reply, &'a Reply)>,
) -> Command {
    let members = members.filter_map(|member| match member {
        (Reply::Value(name), Reply::Score(score)) => Some((*score, name.clone())),
        (Reply::Value(name), Reply::Done) => Some((Score::default(), name.clone())),
        _ => None,
    });
    Command::Collection(match kind {
        Kind::Set => {
            Collection::Add { key: key.clone(), members: members.map(|(_, name)| name).collect() }
        }
        _ => {
            let action = SortedAction::Add {
                members: members.collect(),
                condition: AddCondition::default(),
                counts_changed: false,
            };
            Collection::Sorted { key: key.clone(), action }
        }
    })
}

fn strings(replies: &[Reply]) -> Vec<Bytes> {
    replies
        .iter()
        .filter_map(
            |reply| if let Reply::Value(string) = reply { Some(string.clone()) } else { None },
        )
        .collect()
}

/// Counts bytes that the coordinator holds.
fn spend(total: &mut u64, bytes: usize) -> Result<(), Stop> {
    *total += bytes as u64;
    if *total > WRITTEN_BYTES_MAX {
        Err(Stop::Reply(Reply::Refused(Refusal::OverBudget)))
    } else {
        Ok(())
    }
}

fn unsupported() -> Stop {
    Stop::Reply(Reply::Refused(Refusal::Unsupported))
}
