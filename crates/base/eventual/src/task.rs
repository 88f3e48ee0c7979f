//! What a command reads, writes and replies. A task gets the merged elements page by page, and knows no node.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet, UnixMillis};

use super::address::{Address, Partition, Span, cursor_at, position_in};
use super::deadline::Lifetime;
use super::element::{Element, Epoch};
use super::length::LengthTask;
use super::message::{Intent, Page, Read};
use super::scan::{SCAN_BYTES_MAX, SCAN_KEYS_MAX, ScanTask};
use super::{
    COMMAND_BYTES_MAX, COMMAND_ELEMENTS_MAX, Command, Error, Expiry, NAME_BYTES_MAX, PrefixId,
    REPLY_BYTES_MAX, Reply, Type, VALUE_BYTES_MAX,
};

/// A request in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    Key(Box<KeyTask>),
    Length(Box<LengthTask>),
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
    pub(super) found: SortedMap<Address, Element>,
    /// What is still to read, with the first span last.
    spans: Vec<Span>,
    /// Whether all elements are read. Otherwise only the named ones are, and those of other types, which are rare.
    is_whole: bool,
    /// The type of the first live element. The addresses of a key are sorted by type, so that one wins.
    winner: Option<Type>,
    pub(super) lifetime: Lifetime,
    /// Whether a removal reads on only to learn if it leaves the key empty.
    is_probing: bool,
    /// The live elements of the command's type that it does not name.
    length: i64,
    /// Where the next page of a collection begins; 0 after the last.
    cursor: u32,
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
            Task::Length(task) => task.address().prefix(),
            Task::Scan(task) => task.prefix,
        }
    }

    pub(super) fn partition(&self) -> Partition {
        match self {
            Task::Key(task) => Partition::of_key(task.prefix, &task.key),
            Task::Length(task) => task.address().partition(),
            Task::Scan(task) => task.partition(),
        }
    }

    pub(super) fn intent(&self) -> Intent {
        match self {
            Task::Key(task) if task.command.grows_data() => Intent::Grow,
            Task::Key(task) if task.command.is_write() => Intent::Remove,
            Task::Key(task) if task.command == Command::HashNames => Intent::List,
            Task::Key(_) => Intent::Read,
            Task::Length(_) | Task::Scan(_) => Intent::List,
        }
    }

    /// The bytes that it holds.
    pub(super) fn size(&self) -> usize {
        match self {
            Task::Key(task) => task.bytes,
            Task::Length(task) => task.address().bytes().len(),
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
            Task::Length(task) => return (task.read(), None),
            Task::Scan(task) => (vec![task.span.clone()], None),
        };
        (
            Read { partition: self.partition(), spans, intent: self.intent(), counted: None },
            left_out,
        )
    }

    /// Takes the next page. `now` is the confirmed time.
    pub(super) fn take(
        &mut self,
        page: Page,
        epoch: Epoch,
        now: Option<UnixMillis>,
    ) -> Result<Progress, Error> {
        let is_read = match self {
            Task::Key(task) => return task.take(page, epoch, now),
            Task::Length(task) => task.take(page, epoch, now),
            Task::Scan(task) => task.take(page, now),
        };
        Ok(Progress { removals: Vec::new(), is_read })
    }
}

impl KeyTask {
    pub(super) fn new(
        prefix: PrefixId,
        key: Bytes,
        command: Command,
        may_expire: bool,
    ) -> Result<Self, Error> {
        let (names, values) = arguments(&command);
        let bytes = check_limits(&key, &names, &values)?;
        let of = type_of(&command).unwrap_or(Type::String);
        let named: Vec<_> = names.iter().map(|it| Address::new(prefix, &key, of, it)).collect();
        let found = named.iter().map(|it| (it.clone(), Element::new(it.clone()))).collect();
        let lifetime = Lifetime::new(prefix, &key);
        let deadline = may_expire.then(|| Span::only(&lifetime.element.address));
        let mut task = KeyTask {
            prefix,
            key,
            command,
            named,
            found,
            spans: Vec::new(),
            is_whole: false,
            winner: None,
            lifetime,
            is_probing: false,
            length: 0,
            cursor: 0,
            bytes,
        };
        if of == Type::String || task.named.is_empty() {
            task.read_whole();
            if let Command::Page { cursor: cursor @ 1.., .. } = task.command {
                task.spans = vec![Span::of_members(prefix, &task.key, of, cursor)];
                task.spans.extend(deadline);
            }
            return Ok(task);
        }
        let types = |first, last| Span::of_types(prefix, &task.key, first, last);
        let (before, behind) = match of {
            Type::Hash => (deadline, types(Type::Set, Type::String)),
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

    fn take(
        &mut self,
        page: Page,
        epoch: Epoch,
        now: Option<UnixMillis>,
    ) -> Result<Progress, Error> {
        let own_type = type_of(&self.command);
        let replaces_all =
            matches!(self.command, Command::Delete | Command::Set(_) | Command::SetExpiring(..));
        let now =
            if let Command::Sweep { settled, .. } = self.command { Some(settled) } else { now };
        let mut removals = Vec::new();
        for mut element in page.elements {
            if element.key() != self.key {
                continue;
            }
            if element.address.is_deadline() {
                self.lifetime.note(&element, now);
                if self.removes_expired() && !self.is_whole {
                    self.read_whole();
                    return Ok(Progress { removals, is_read: false });
                }
                continue;
            }
            let expired = self.lifetime.expire(&mut element, epoch);
            removals.extend(expired.filter(|_| self.removes_expired() && !replaces_all));
            let (of, is_live) = (element.address.of(), element.is_live());
            if is_live && self.is_whole {
                let winner = *self.winner.get_or_insert(of);
                if own_type.is_none() && !replaces_all {
                    if self.removes_expired() {
                        continue;
                    }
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
        self.advance(page.next.as_ref());
        Ok(Progress { removals, is_read: self.spans.is_empty() })
    }

    /// Decides what is still to read, after a page that has ended before `next`.
    fn advance(&mut self, next: Option<&Bytes>) {
        match next {
            _ if self.is_probing && self.length > 0 && !self.removes_expired() => {
                self.spans.clear()
            }
            Some(next) if self.is_page_full(position_in(next)) => {
                // Members with the same hash have the same cursor, and so belong to one reply.
                self.found.retain(|address, _| address.position() < position_in(next));
                (self.cursor, self.spans) = (cursor_at(position_in(next)), Vec::new());
            }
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
        let may_end_deadline = self.removes_members() && self.lifetime.element.is_live();
        if self.spans.is_empty() && !self.is_whole && may_end_deadline {
            self.is_probing = true;
            self.read_whole();
        }
    }

    fn is_page_full(&self, next: u64) -> bool {
        let Command::Page { of, cursor, count } = self.command else { return false };
        let has_enough = self.found.len() >= (count as usize).clamp(1, SCAN_KEYS_MAX)
            || self.bytes >= SCAN_BYTES_MAX;
        has_enough && of != Type::String && Type::at(next) == of && cursor_at(next) > cursor
    }

    fn removes_members(&self) -> bool {
        matches!(self.command, Command::SetRemove(_) | Command::HashRemove(_))
    }

    /// A write to an expired key first removes all of it.
    fn removes_expired(&self) -> bool {
        self.lifetime.is_over() && self.command.is_write()
    }

    /// Whether the command leaves nothing of what it has read, so that the deadline goes too.
    pub(super) fn ends_key(&self) -> bool {
        matches!(self.command, Command::Delete | Command::Set(_))
            || (self.removes_members() && self.is_whole && self.length == 0)
    }

    /// The expiry that the command gives to the key. "Never" is stored too, and so wins against a deadline that was not read.
    pub(super) fn expiry(&self) -> Option<Expiry> {
        match self.command {
            Command::Set(_) => Some(Expiry::Never),
            Command::SetExpiring(_, expiry) => expiry,
            Command::GetExpiring(expiry) | Command::Expire(expiry) => self.winner.and(Some(expiry)),
            _ => None,
        }
    }

    fn keep(&mut self, element: Element) -> Result<(), Error> {
        self.length += i64::from(element.is_live() && !self.found.contains_key(&element.address));
        let is_listed = matches!(
            self.command,
            Command::SetMembers | Command::HashGetAll | Command::HashNames | Command::Page { .. }
        );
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
    pub(super) fn reply(&self, now: UnixMillis) -> Result<Reply, Error> {
        let deadline = self.lifetime.end(now);
        let value = |address: &Address| self.found.get(address).and_then(Element::value);
        let live = self.found.values().filter(|it| it.is_live()).count() as i64;
        Ok(match &self.command {
            Command::Type => Reply::Type(self.winner),
            Command::Delete => Reply::Integer(self.winner.is_some().into()),
            Command::Expire(expiry) => {
                let is_change = *expiry != Expiry::Never || deadline.is_some();
                Reply::Integer((self.winner.is_some() && is_change).into())
            }
            Command::TimeLeft | Command::ExpiryTime if self.winner.is_none() => Reply::Integer(-2),
            Command::TimeLeft => {
                Reply::Integer(deadline.map_or(-1, |it| it.0.saturating_sub(now.0) as i64))
            }
            Command::ExpiryTime => Reply::Integer(deadline.map_or(-1, |it| it.0 as i64)),
            Command::SetExpiring(..) | Command::Sweep { .. } => Reply::Done,
            Command::Get | Command::GetExpiring(_) => {
                Reply::Value(self.named.first().and_then(value))
            }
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
            Command::SetMembers | Command::HashNames => {
                let members: SortedSet<_> = self.found.keys().map(Address::member).collect();
                Reply::Members(members.into_iter().collect())
            }
            Command::HashGetAll => Reply::Fields(self.fields()),
            Command::Page { .. } => {
                Reply::Page { fields: self.fields(), cursor: self.cursor, deadline }
            }
        })
    }

    fn fields(&self) -> Vec<(Bytes, Bytes)> {
        let field = |it: &Element| Some((it.member(), it.value()?));
        self.found.values().filter_map(field).collect::<SortedMap<_, _>>().into_iter().collect()
    }

    /// The value that the command gives to each named element. Of two for one field, the later counts.
    pub(super) fn values(&self) -> SortedMap<Address, Bytes> {
        self.named.iter().cloned().zip(arguments(&self.command).1).collect::<SortedMap<_, _>>()
    }
}

/// The type that a command works on. None if it takes any.
fn type_of(command: &Command) -> Option<Type> {
    use Command as C;
    match command {
        C::Type | C::Delete | C::Expire(_) | C::TimeLeft | C::ExpiryTime | C::Sweep { .. } => None,
        C::Page { of, .. } => Some(*of),
        C::GetExpiring(_) | C::SetExpiring(..) => Some(Type::String),
        C::Get | C::Set(_) | C::Increment(_) => Some(Type::String),
        C::SetAdd(_) | C::SetRemove(_) | C::SetContains(_) | C::SetMembers | C::SetLength => {
            Some(Type::Set)
        }
        C::HashSet(_) | C::HashIncrement(..) | C::HashRemove(_) => Some(Type::Hash),
        C::HashGet(_) | C::HashGetAll | C::HashLength | C::HashNames => Some(Type::Hash),
    }
}

/// The members that a command names, and the values that it gives them. A string is the member without a name.
fn arguments(command: &Command) -> (Vec<Bytes>, Vec<Bytes>) {
    use Command as C;
    match command {
        C::Type | C::Delete | C::SetMembers | C::SetLength | C::HashGetAll | C::HashLength => {
            (Vec::new(), Vec::new())
        }
        C::HashNames | C::Page { .. } => (Vec::new(), Vec::new()),
        C::Expire(_) | C::TimeLeft | C::ExpiryTime | C::Sweep { .. } => (Vec::new(), Vec::new()),
        C::Get | C::GetExpiring(_) | C::Increment(_) => (vec![Bytes::new()], Vec::new()),
        C::Set(value) | C::SetExpiring(value, _) => (vec![Bytes::new()], vec![value.clone()]),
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
