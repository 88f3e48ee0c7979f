//! What the clients of the queues were told, and the rules that it must keep.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_redis::Reply;
use quorate_redis::stream::Id;

/// An entry of the stream: its id and its element.
type Entry = (Id, Bytes);

/// What became of a request.
#[derive(Clone, Copy)]
pub(super) enum Fate<T> {
    Done(T),
    /// It did not happen.
    Refused,
    /// It may have happened, or may still happen.
    Unknown,
}

impl<T> Fate<T> {
    pub(super) fn map<U>(self, change: impl FnOnce(T) -> U) -> Fate<U> {
        match self {
            Fate::Done(reply) => Fate::Done(change(reply)),
            Fate::Refused => Fate::Refused,
            Fate::Unknown => Fate::Unknown,
        }
    }
}

/// An element that a producer has sent once.
struct Offer {
    began: u64,
    ended: u64,
    /// With its id in the stream, or none in the list.
    fate: Fate<Option<Id>>,
}

#[derive(Default)]
pub(super) struct History {
    offers: SortedMap<Bytes, Offer>,
    /// What the group's consumers got as new entries.
    pub(super) delivered: Vec<Entry>,
    pub(super) acknowledged: SortedSet<Id>,
    /// How many entries may have been delivered in replies that were lost.
    pub(super) unknown_deliveries: usize,
    /// The id that `$` stood for, and what the plain reader got since.
    pub(super) read_after: Option<Id>,
    pub(super) read: Vec<Entry>,
    popped: Vec<Bytes>,
    pub(super) unknown_pops: usize,
}

/// The queues at one moment.
pub(super) struct Audit {
    entries: Vec<Entry>,
    /// The group's last delivered id.
    delivered_upto: Id,
    pending: SortedSet<Id>,
    is_list_empty: bool,
}

impl Audit {
    pub(super) fn of(reply: &Reply) -> Self {
        let [range, groups, pending, length] = items(reply) else {
            panic!("an audit is {reply:?}")
        };
        let group = items(groups).first().expect("consumers wait only once there is a group");
        Audit {
            entries: entries(range),
            delivered_upto: id(&items(group)[3]),
            pending: items(pending).iter().map(|pending| id(&items(pending)[0])).collect(),
            is_list_empty: *length == Reply::Integer(0),
        }
    }
}

impl History {
    /// A new element, which is sent now.
    pub(super) fn offer(&mut self, now: u64) -> Bytes {
        let element = Bytes::from(self.offers.len().to_string());
        let offer = Offer { began: now, ended: u64::MAX, fate: Fate::Unknown };
        self.offers.insert(element.clone(), offer);
        element
    }

    pub(super) fn added(&mut self, element: &Bytes, fate: Fate<Option<Id>>, now: u64) {
        let offer = self.offers.get_mut(element).expect("it was offered");
        (offer.fate, offer.ended) = (fate, now);
    }

    pub(super) fn popped(&mut self, element: &Reply) {
        self.popped.push(value(element));
    }

    pub(super) fn taken(&self) -> [usize; 3] {
        [self.delivered.len(), self.read.len(), self.popped.len()]
    }

    /// Which client still waits for an element that is there.
    pub(super) fn unfinished(&self, audit: &Audit) -> Option<&'static str> {
        let last = audit.entries.last().map(|(id, _)| *id);
        if last > Some(audit.delivered_upto) {
            Some("consumers wait for an entry that is there")
        } else if last > self.read.last().map(|(id, _)| *id).or(self.read_after) {
            Some("a reader waits for an entry that is there")
        } else {
            (!audit.is_list_empty).then_some("clients wait for an element that is in the list")
        }
    }

    pub(super) fn judge(&self, audit: &Audit) -> Result<(), String> {
        self.judge_elements(audit)?;
        self.judge_ids(audit)?;
        self.judge_group(audit)?;
        let due = audit.entries.iter().filter(|(id, _)| Some(*id) > self.read_after);
        match due.eq(&self.read) {
            true => Ok(()),
            false => Err("the reader did not get each entry behind `$` once and in order".into()),
        }
    }

    /// No element is there twice or after a refusal, and none is lost that was acknowledged.
    fn judge_elements(&self, audit: &Audit) -> Result<(), String> {
        let mut found = SortedSet::new();
        for element in audit.entries.iter().map(|(_, element)| element).chain(&self.popped) {
            if !found.insert(element) {
                return Err(format!("the element {element:?} was added or popped twice"));
            }
            if self.offers.get(element).is_none_or(|offer| matches!(offer.fate, Fate::Refused)) {
                return Err(format!("the element {element:?} is there, though it was refused"));
            }
        }
        let mut missing = 0;
        for (element, offer) in &self.offers {
            match offer.fate {
                Fate::Done(Some(id)) if !audit.entries.contains(&(id, element.clone())) => {
                    return Err(format!("the entry {id} was acknowledged, and is lost"));
                }
                Fate::Done(None) => missing += usize::from(!found.contains(element)),
                _ => {}
            }
        }
        match missing <= self.unknown_pops {
            true => Ok(()),
            false => Err(format!("{missing} elements of the list are lost, and fewer replies")),
        }
    }

    /// Ids rise in the stream, and an entry that was added after another was acknowledged has a higher one.
    fn judge_ids(&self, audit: &Audit) -> Result<(), String> {
        let (mut before, mut latest_began) = (Id::ZERO, 0);
        for (id, element) in &audit.entries {
            let offer = &self.offers[element];
            if *id <= before || (matches!(offer.fate, Fate::Done(_)) && offer.ended < latest_began)
            {
                return Err(format!("the ids do not rise at {id}"));
            }
            (before, latest_began) = (*id, latest_began.max(offer.began));
        }
        Ok(())
    }

    /// The group gets each entry once. An entry whose delivery was lost stays pending, and an acknowledged one does not.
    fn judge_group(&self, audit: &Audit) -> Result<(), String> {
        let mut seen = SortedSet::new();
        for entry @ (id, _) in &self.delivered {
            if !seen.insert(id) || !audit.entries.contains(entry) {
                return Err(format!("the entry {id} was delivered twice, or is not in the stream"));
            }
        }
        for (id, _) in &audit.entries {
            if self.acknowledged.contains(id) == audit.pending.contains(id) {
                return Err(format!("the entry {id} must be either acknowledged or pending"));
            }
        }
        match audit.pending.len() <= self.unknown_deliveries {
            true => Ok(()),
            false => Err("more entries are pending than were in lost replies".into()),
        }
    }
}

/// The items of a list; none of another reply.
pub(super) fn items(reply: &Reply) -> &[Reply] {
    if let Reply::List(items) = reply { items } else { &[] }
}

pub(super) fn id(reply: &Reply) -> Id {
    Id::parse(&value(reply), 0).expect("it is an id")
}

pub(super) fn entries(reply: &Reply) -> Vec<Entry> {
    let entry = |entry: &[Reply]| (id(&entry[0]), value(&items(&entry[1])[1]));
    items(reply).iter().map(items).map(entry).collect()
}

fn value(reply: &Reply) -> Bytes {
    let Reply::Value(value) = reply else { panic!("{reply:?} is no value") };
    value.clone()
}
