//! What a command reads, writes and replies. A task gets the merged elements page by page, and knows no node.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::CollectMap;

use super::address::{Address, Partition, Span, position_in};
use super::element::{Element, Epoch};
use super::message::{Intent, Page, Read};
use super::{
    COMMAND_BYTES_MAX, COMMAND_ELEMENTS_MAX, Command, Error, NAME_BYTES_MAX, PrefixId,
    REPLY_BYTES_MAX, Reply, Request, Type, VALUE_BYTES_MAX,
};

/// After so many pages a scan replies with what it has.
const SCAN_PAGES: u32 = 64;
/// The most keys, and bytes of keys, after which a scan reads no further page.
const SCAN_KEYS_MAX: usize = 10_000;
const SCAN_BYTES_MAX: usize = 1 << 20;

/// A request in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    Key(KeyTask),
    Scan(ScanTask),
}

/// A command on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct KeyTask {
    prefix: PrefixId,
    key: Bytes,
    pub(super) command: Command,
    /// The elements that the command names, in its order.
    pub(super) named: Vec<Address>,
    /// What was read of the named elements, or all live ones if the reply lists them.
    pub(super) found: BTreeMap<Address, Element>,
    /// What is still to read, with the first span last.
    spans: Vec<Span>,
    /// Whether all elements are read. Otherwise only the named ones are, and those of other types, which are rare.
    is_whole: bool,
    /// The type of the first live element. The addresses of a key are sorted by type, so that one wins.
    winner: Option<Type>,
    length: i64,
    bytes: usize,
}

/// A part of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ScanTask {
    prefix: PrefixId,
    count: usize,
    cursor: u32,
    /// What is still to read of the current partition.
    span: Span,
    /// By the hash of each key.
    keys: BTreeMap<(u32, Bytes), Type>,
    pages: u32,
    bytes: usize,
}

/// What a page leads to.
pub(super) struct Progress {
    /// Tombstones to store.
    pub(super) removals: Vec<Element>,
    /// Whether nothing more is to be read.
    pub(super) is_read: bool,
}

impl Task {
    pub(super) fn prefix(&self) -> PrefixId {
        match self {
            Task::Key(task) => task.prefix,
            Task::Scan(task) => task.prefix,
        }
    }

    pub(super) fn partition(&self) -> Partition {
        match self {
            Task::Key(task) => Partition::of_key(task.prefix, &task.key),
            Task::Scan(task) => task.partition(),
        }
    }

    pub(super) fn intent(&self) -> Intent {
        match self {
            Task::Key(task) if task.command.grows_data() => Intent::Grow,
            Task::Key(task) if task.command.is_write() => Intent::Remove,
            Task::Key(_) => Intent::Read,
            Task::Scan(_) => Intent::List,
        }
    }

    /// The bytes that it holds.
    pub(super) fn size(&self) -> usize {
        match self {
            Task::Key(task) => task.bytes,
            Task::Scan(task) => task.bytes,
        }
    }

    /// The next read, and the start of the first span that it leaves out.
    pub(super) fn read(&self, limit: usize) -> (Read, Option<Bytes>) {
        let (spans, left_out) = match self {
            Task::Key(task) => {
                let mut spans = task.spans.iter().rev().cloned();
                (spans.by_ref().take(limit.max(1)).collect(), spans.next().map(|span| span.start))
            }
            Task::Scan(task) => (vec![task.span.clone()], None),
        };
        (Read { partition: self.partition(), spans, intent: self.intent() }, left_out)
    }

    pub(super) fn take(&mut self, page: Page, epoch: Epoch) -> Result<Progress, Error> {
        match self {
            Task::Key(task) => task.take(page, epoch),
            Task::Scan(task) => Ok(Progress { removals: Vec::new(), is_read: task.take(page) }),
        }
    }
}

impl KeyTask {
    pub(super) fn new(prefix: PrefixId, key: Bytes, command: Command) -> Result<Self, Error> {
        let (names, values) = arguments(&command);
        let bytes = check_limits(&key, &names, &values)?;
        let of = type_of(&command).unwrap_or(Type::String);
        let named: Vec<_> = names.iter().map(|it| Address::new(prefix, &key, of, it)).collect();
        let found = named.iter().map(|it| (it.clone(), Element::new(it.clone()))).collect();
        let mut task = KeyTask {
            prefix,
            key,
            command,
            named,
            found,
            spans: Vec::new(),
            is_whole: false,
            winner: None,
            length: 0,
            bytes,
        };
        if of == Type::String || task.named.is_empty() {
            task.read_whole();
            return Ok(task);
        }
        let types = |first, last| Span::of_types(prefix, &task.key, first, last);
        let (before, behind) = match of {
            Type::Hash => (None, types(Type::Set, Type::String)),
            _ => (Some(types(Type::Hash, Type::Hash)), types(Type::String, Type::String)),
        };
        let points = task.found.keys().rev().map(Span::only);
        task.spans = [behind].into_iter().chain(points).chain(before).collect();
        Ok(task)
    }

    fn read_whole(&mut self) {
        self.spans = vec![Span::of_types(self.prefix, &self.key, Type::Hash, Type::String)];
        self.is_whole = true;
    }

    fn take(&mut self, page: Page, epoch: Epoch) -> Result<Progress, Error> {
        let own_type = type_of(&self.command);
        let replaces_all = matches!(self.command, Command::Delete | Command::Set(_));
        let mut removals = Vec::new();
        for mut element in page.elements {
            if element.key() != self.key {
                continue;
            }
            let (of, is_live) = (element.address.of(), element.is_live());
            if is_live && self.is_whole {
                let winner = *self.winner.get_or_insert(of);
                if self.command == Command::Type {
                    return Ok(Progress { removals, is_read: true });
                } else if !replaces_all && own_type != Some(winner) {
                    return Err(Error::WrongType);
                }
            } else if is_live && own_type != Some(of) {
                // Only the whole key tells which type wins.
                self.read_whole();
                return Ok(Progress { removals, is_read: false });
            }
            if own_type == Some(of) {
                self.keep(element)?;
            } else if replaces_all || (is_live && self.command.is_write()) {
                // A write also removes the types that lost, or they would appear when the winner is empty. Old tombstones are
                // stored again, since they may be on fewer than W disks.
                element.remove(epoch);
                removals.push(element);
            }
        }
        match &page.next {
            None => self.spans.clear(),
            Some(next) => {
                while let Some(span) = self.spans.pop() {
                    if let Some(rest) = span.rest(next) {
                        self.spans.push(rest);
                        break;
                    }
                }
            }
        }
        Ok(Progress { removals, is_read: self.spans.is_empty() })
    }

    fn keep(&mut self, element: Element) -> Result<(), Error> {
        self.length += i64::from(element.is_live());
        let is_listed = matches!(self.command, Command::SetMembers | Command::HashGetAll);
        if let Some(found) = self.found.get_mut(&element.address) {
            self.bytes += element.size();
            found.merge(&element);
        } else if is_listed && element.is_live() {
            self.bytes += element.size();
            self.found.insert(element.address.clone(), element);
        }
        match self.bytes > REPLY_BYTES_MAX {
            true => Err(Error::TooLarge { what: "bytes in a reply", limit: REPLY_BYTES_MAX }),
            false => Ok(()),
        }
    }

    /// The reply by what was read. An increment replaces it.
    pub(super) fn reply(&self) -> Result<Reply, Error> {
        let value = |address: &Address| self.found.get(address).and_then(Element::value);
        let live = self.found.values().filter(|it| it.is_live()).count() as i64;
        Ok(match &self.command {
            Command::Type => Reply::Type(self.winner),
            Command::Delete => Reply::Integer(self.winner.is_some().into()),
            Command::Get => Reply::Value(self.named.first().and_then(value)),
            Command::Set(_) | Command::Increment(_) | Command::HashIncrement(..) => Reply::Done,
            Command::SetAdd(_) | Command::HashSet(_) => {
                Reply::Integer(self.found.len() as i64 - live)
            }
            Command::SetRemove(_) | Command::HashRemove(_) => Reply::Integer(live),
            Command::SetContains(_) | Command::HashGet(_) => {
                let values: Vec<_> = self.named.iter().map(value).collect();
                // A command may name one large value many times.
                let bytes = values.iter().flatten().map(Bytes::len).sum();
                at_most(bytes, REPLY_BYTES_MAX, "bytes in a reply")?;
                Reply::Values(values)
            }
            Command::SetLength | Command::HashLength => Reply::Integer(self.length),
            Command::SetMembers => {
                let members: BTreeSet<_> = self.found.keys().map(Address::member).collect();
                Reply::Members(members.into_iter().collect())
            }
            Command::HashGetAll => {
                let field = |it: &Element| Some((it.member(), it.value()?));
                let fields = self.found.values().filter_map(field).collect_map();
                Reply::Fields(fields.into_iter().collect())
            }
        })
    }

    /// The value that the command gives to each named element. Of two for one field, the later counts.
    pub(super) fn values(&self) -> BTreeMap<Address, Bytes> {
        self.named.iter().cloned().zip(arguments(&self.command).1).collect_map()
    }
}

impl Request {
    /// The first cursor of the next partition. A [scan](Request::Scan) replies there at the latest, so a caller may scan several
    /// partitions together.
    pub fn next_partition(cursor: u32) -> Option<u32> {
        (cursor | (u32::MAX >> 8)).checked_add(1)
    }
}

impl ScanTask {
    pub(super) fn new(prefix: PrefixId, cursor: u32, count: u32) -> Self {
        let count = (count as usize).clamp(1, SCAN_KEYS_MAX);
        let span = rest_of_partition(prefix, cursor);
        ScanTask { prefix, count, cursor, span, keys: BTreeMap::new(), pages: 0, bytes: 0 }
    }

    fn partition(&self) -> Partition {
        Partition { prefix: self.prefix, number: (position_in(&self.span.start) >> 56) as u8 }
    }

    /// Returns whether the scan is to reply.
    fn take(&mut self, page: Page) -> bool {
        for element in page.elements.iter().filter(|element| element.is_live()) {
            // A copy, so that the page is freed.
            let key = Bytes::copy_from_slice(&element.key());
            let hash = (element.address.position() >> 32) as u32;
            self.keys.entry((hash, key.clone())).or_insert_with(|| {
                self.bytes += key.len();
                element.address.of()
            });
        }
        let Some(rest) = page.next.and_then(|it| self.span.clone().rest(&it)) else {
            self.cursor = Request::next_partition(self.cursor).unwrap_or(0);
            return true;
        };
        self.span = rest;
        self.pages += 1;
        // A cursor is the hash of a key, so a reply cannot end within the key that it began with.
        let hash = (position_in(&self.span.start) >> 32) as u32;
        let has_enough = self.keys.len() >= self.count || self.bytes >= SCAN_BYTES_MAX;
        let is_done = hash > self.cursor && (has_enough || self.pages >= SCAN_PAGES);
        if is_done {
            self.keys.retain(|(of_key, _), _| *of_key < hash);
            self.cursor = hash;
        }
        is_done
    }

    pub(super) fn reply(&self) -> Reply {
        let keys = self.keys.iter().map(|((_, key), of)| (key.clone(), *of)).collect();
        Reply::Keys { keys, cursor: self.cursor }
    }
}

fn rest_of_partition(prefix: PrefixId, cursor: u32) -> Span {
    let first = u64::from(cursor) << 32;
    Span::between(prefix, first, first | u64::MAX >> 8)
}

/// The type that a command works on. None if it takes any.
fn type_of(command: &Command) -> Option<Type> {
    use Command as C;
    match command {
        C::Type | C::Delete => None,
        C::Get | C::Set(_) | C::Increment(_) => Some(Type::String),
        C::SetAdd(_) | C::SetRemove(_) | C::SetContains(_) | C::SetMembers | C::SetLength => {
            Some(Type::Set)
        }
        C::HashSet(_) | C::HashIncrement(..) | C::HashRemove(_) => Some(Type::Hash),
        C::HashGet(_) | C::HashGetAll | C::HashLength => Some(Type::Hash),
    }
}

/// The members that a command names, and the values that it gives them. A string is the member without a name.
fn arguments(command: &Command) -> (Vec<Bytes>, Vec<Bytes>) {
    use Command as C;
    match command {
        C::Type | C::Delete | C::SetMembers | C::SetLength | C::HashGetAll | C::HashLength => {
            (Vec::new(), Vec::new())
        }
        C::Get | C::Increment(_) => (vec![Bytes::new()], Vec::new()),
        C::Set(value) => (vec![Bytes::new()], vec![value.clone()]),
        C::SetAdd(names) => (names.clone(), vec![Bytes::new(); names.len()]),
        C::SetRemove(names) | C::SetContains(names) | C::HashRemove(names) | C::HashGet(names) => {
            (names.clone(), Vec::new())
        }
        C::HashSet(pairs) => pairs.iter().cloned().unzip(),
        C::HashIncrement(name, _) => (vec![name.clone()], Vec::new()),
    }
}

/// Returns the size of the command.
fn check_limits(key: &[u8], names: &[Bytes], values: &[Bytes]) -> Result<usize, Error> {
    let longest = |all: &[Bytes]| all.iter().map(Bytes::len).max().unwrap_or(0);
    at_most(key.len().max(longest(names)), NAME_BYTES_MAX, "bytes in a key, member or field")?;
    at_most(longest(values), VALUE_BYTES_MAX, "bytes in a value")?;
    at_most(names.len(), COMMAND_ELEMENTS_MAX, "members or fields in a command")?;
    let bytes = key.len() * names.len() + names.iter().chain(values).map(Bytes::len).sum::<usize>();
    at_most(bytes, COMMAND_BYTES_MAX, "bytes in a command")?;
    Ok(key.len() + bytes + 128 * names.len())
}

fn at_most(amount: usize, limit: usize, what: &'static str) -> Result<(), Error> {
    if amount <= limit { Ok(()) } else { Err(Error::TooLarge { what, limit }) }
}
