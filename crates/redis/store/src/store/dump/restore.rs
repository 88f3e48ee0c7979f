//! From payloads to values. A payload is read and checked whole before anything is written.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_rdb::read::Payload;
use quorate_rdb::{self as rdb, Element};

use crate::collection::{AddCondition, End, ListAction, SortedAction};
use crate::command::{
    BITMAP_BYTES_MAX, Command, ExpireCondition, Expiry, Kind, Set, SetCondition, UnixMillis,
    VALUE_BYTES_MAX,
};
use crate::cross_shard::{CrossShard, Step};
use crate::dump::{Dump, EXPANDED_BYTES_MAX, Existing};
use crate::extended::Extended;
use crate::large::overhead_bytes;
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::score::Score;
use crate::store::elements::Outcome;
use crate::store::names::check_names;
use crate::store::pages::WHOLE_BYTES_MAX;
use crate::store::stream::{LOG_MARK_BYTES, is_mark_of_log, is_new_in_logs};
use crate::store::task::{is_field_of_limits, level_of_queue_field};
use crate::store::{Found, Store};
use crate::stream::StreamRefusal;

impl From<rdb::Error> for Refusal {
    fn from(error: rdb::Error) -> Self {
        match error {
            rdb::Error::Checksum | rdb::Error::Version(_) => Refusal::PayloadChecksum,
            rdb::Error::TooLong(_) => Refusal::PayloadTooLong,
            rdb::Error::Module(_) => Refusal::PayloadOfModule,
            _ => Refusal::PayloadFormat,
        }
    }
}

impl Command {
    /// Whether it restores a queue or an event log, which would become a plain hash or stream at this level.
    ///
    /// The sender of such a command refuses it. [`Command::level`] can't say so: older versions send it at any level, and a
    /// leader takes the level of a forwarded command for the cluster's.
    pub fn restores_too_early(&self, level: StoreLevel) -> bool {
        let any = |commands: &[Command]| commands.iter().any(|it| it.restores_too_early(level));
        match self.unwrapped().1 {
            _ if level >= StoreLevel::Unbounded => false,
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => any(commands),
            Command::Extended(extended) => match &**extended {
                Extended::Dump(Dump::Restore { payload, .. }) => {
                    level_of_payload(payload) > Some(level)
                }
                Extended::Dump(Dump::Import { commands, .. }) => any(commands),
                Extended::CrossShard(CrossShard::Step { step: Step::Run(run), .. }) => {
                    any(&run.commands)
                }
                _ => false,
            },
            _ => false,
        }
    }
}

impl Store {
    pub(super) fn restore(
        &mut self,
        key: &Bytes,
        payload: &[u8],
        expiry: Expiry,
        existing: Existing,
    ) -> Outcome {
        let Found { stored, live } = self.find(key)?;
        if live.is_some() && existing == Existing::Refuse {
            return Err(Refusal::KeyExists.into());
        }
        let (kind, elements) = self.expand(payload)?;
        check_unique(&elements)?;
        let tasks =
            self.queue_part(&elements, live.as_ref().filter(|_| existing == Existing::Extend));
        match existing {
            // All fields or tasks so far may have expired. Any other value that is gone has lost its first parts.
            Existing::Extend if live.is_none() && kind != rdb::Kind::Hash => {
                return Err(Refusal::NoSuchKey.into());
            }
            Existing::Extend => {}
            Existing::Refuse | Existing::Replace => self.write(key, stored.as_ref(), None)?,
        }
        match (kind, &elements[..]) {
            (rdb::Kind::Stream, _) => self.extend_stream(key, &elements)?,
            (_, [Element::Length(length), spans @ ..]) => {
                self.restore_spans(key, *length as usize, spans)?
            }
            _ => match &tasks {
                Some(tasks) => self.extend_queue(key, tasks)?,
                None => self.add_elements(key, kind, elements)?,
            },
        };
        if matches!(expiry, Expiry::In(_) | Expiry::At(_)) {
            let condition = ExpireCondition::default();
            self.change_key(&Command::Expire { key: key.clone(), expiry, condition })?;
        }
        Ok(Reply::Done)
    }

    /// The type and the elements of a payload, if all are within the limits.
    fn expand(&self, encoded: &[u8]) -> Result<(rdb::Kind, Vec<Element>), Refusal> {
        let payload = match Payload::open(encoded)? {
            payload if self.has_long_bitmaps() => payload.with_spans_above(VALUE_BYTES_MAX),
            payload if payload.lists_spans() => return Err(Refusal::PayloadFormat),
            payload => payload,
        };
        let (mut elements, mut bytes, mut consumer_bytes) = (Vec::new(), 0, 0);
        let bytes_max = self.rules().expanded_bytes_max();
        let (read, expanded) = payload.elements_within(bytes_max, &mut |element| {
            // A pending entry is stored with the name of its consumer.
            match &element {
                Element::Consumer { name, .. } => consumer_bytes = name.len(),
                Element::Pending { .. } => bytes += consumer_bytes,
                _ => {}
            }
            bytes += element.bytes();
            let count = elements.len() as u64 + 1;
            match self.check_visits(count) {
                Err(Refusal::Slow) => return Err(Refusal::Slow),
                Ok(()) if bytes + overhead_bytes(count) <= bytes_max => {}
                _ => return Err(Refusal::PayloadTooLong),
            }
            check_limits(&element, self.rules())?;
            elements.push(element);
            Ok(())
        });
        // A short payload may be much work, and a batch of those must end early.
        let work = match elements.first() {
            _ if payload.lists_spans() => bytes / 256,
            Some(Element::Length(_)) => (encoded.len() / 8).max(bytes / 64),
            _ => elements.len().max(bytes / 64),
        };
        let work = (work as u64).max(expanded / 64);
        self.passed.set(self.passed.get() + work);
        read?;
        if elements.is_empty() {
            Err(Refusal::PayloadFormat)
        } else {
            Ok((payload.kind(), elements))
        }
    }

    fn add_elements(&mut self, key: &Bytes, kind: rdb::Kind, elements: Vec<Element>) -> Outcome {
        let (mut texts, mut members, mut fields) = (Vec::new(), Vec::new(), Vec::new());
        for element in elements {
            match element {
                Element::String(text) | Element::Item(text) | Element::Member(text) => {
                    texts.push(text);
                }
                Element::Scored(name, score) => {
                    members.push((Score::new(score).unwrap_or_default(), name));
                }
                Element::Field { name, value, deadline } => fields.push((name, value, deadline)),
                _ => {}
            }
        }
        match kind {
            rdb::Kind::String => self.change_string(&Command::Set(Set {
                key: key.clone(),
                value: texts.pop().unwrap_or_default(),
                expiry: Expiry::Never,
                condition: SetCondition::Always,
                gives_old: false,
            })),
            rdb::Kind::List => {
                let push = ListAction::Push { values: texts, to: End::Last, only_if_exists: false };
                self.change_list(key, &push)
            }
            rdb::Kind::Set => self.add_members(key, &texts),
            rdb::Kind::SortedSet => {
                let condition = AddCondition::default();
                let add = SortedAction::Add { members, condition, counts_changed: false };
                self.change_sorted(key, &add)
            }
            rdb::Kind::Hash => {
                let mut open = self.open_value(Kind::Hash, key)?;
                for (name, value, deadline) in fields {
                    let expiry =
                        deadline.map_or(Expiry::Never, |time| Expiry::At(UnixMillis(time)));
                    self.set_field(&mut open.elements, &name, &value, expiry)?;
                }
                self.close(open)?;
                Ok(Reply::Done)
            }
            rdb::Kind::Stream => Err(Refusal::Unsupported.into()),
        }
    }
}

/// The level that a payload needs, if it begins with a field of a queue or has the mark of a log.
fn level_of_payload(encoded: &[u8]) -> Option<StoreLevel> {
    let payload = Payload::open(encoded).ok()?;
    // Counters are never compressed, so most streams need not be read.
    let may_be_log = payload.kind() == rdb::Kind::Stream
        && encoded.windows(LOG_MARK_BYTES.len()).any(|bytes| bytes == LOG_MARK_BYTES);
    // A log without entries needs the level at which streams can be deleted.
    let (mut level, mut of_log) = (None, StoreLevel::Managed);
    let (mut needs_latest, mut versions) = (false, SortedMap::new());
    if may_be_log || payload.kind() == rdb::Kind::Hash {
        // An error ends the reading at the first task of a queue, or at the first field of another hash.
        let _ = payload.elements_within(EXPANDED_BYTES_MAX, &mut |element| {
            if !may_be_log {
                let of_field = level_of_queue_field(&element);
                level = of_field.and(level.max(of_field));
                return if is_field_of_limits(&element) {
                    Ok(())
                } else {
                    Err(Refusal::Unsupported)
                };
            }
            if matches!(element, Element::Entry { .. }) {
                of_log = StoreLevel::Packed;
            }
            needs_latest |= is_new_in_logs(&element, &mut versions);
            if level.is_some() || is_mark_of_log(&element) {
                level = Some(if needs_latest { StoreLevel::Unbounded } else { of_log });
            }
            Ok(())
        });
    }
    level
}

fn check_limits(element: &Element, level: StoreLevel) -> Result<(), Refusal> {
    check_names(level, element.name())?;
    let bytes_max = level.value_bytes_max();
    match element {
        Element::String(value) | Element::Item(value) | Element::Field { value, .. }
            if value.len() > bytes_max =>
        {
            Err(Refusal::ValueTooLong)
        }
        Element::Length(length) if *length > BITMAP_BYTES_MAX as u64 => Err(Refusal::ValueTooLong),
        Element::Length(length) if *length <= WHOLE_BYTES_MAX as u64 => Err(Refusal::PayloadFormat),
        Element::Entry { id, .. } if *id == rdb::Id::default() => Err(Refusal::PayloadFormat),
        Element::Counters { added, .. } if i64::try_from(*added).is_err() => {
            Err(Refusal::PayloadFormat)
        }
        Element::Entry { fields, .. } if element.bytes() + 4 * fields.len() > bytes_max => {
            Err(StreamRefusal::EntryTooLong.into())
        }
        _ => Ok(()),
    }
}

/// Refuses a name that is there twice. The consumers of different groups may have one name.
fn check_unique(elements: &[Element]) -> Result<(), Refusal> {
    let (mut names, mut consumers) = (SortedSet::new(), SortedSet::new());
    let is_unique = elements.iter().all(|element| match element {
        Element::Consumer { name, .. } => consumers.insert(name),
        _ => {
            if let Element::Group { .. } = element {
                consumers.clear();
            }
            element.name().is_none_or(|name| names.insert(name))
        }
    });
    if is_unique { Ok(()) } else { Err(Refusal::PayloadFormat) }
}
