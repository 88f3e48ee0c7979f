//! What Dynamo's clients have written and read. A version's own account of what its writer knew counts for nothing here.

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_protocols::replication::Value;
use quorate_protocols::replication::dynamo::{Key, Request, Response};

use crate::check::{checked, checked_if};
use crate::harness::Broken;

/// A write, as its client knows it. Each has a value of its own, greater than those of earlier requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Write {
    node: NodeId,
    key: Key,
    /// What the clients of its node had read or written before. It may replace these.
    knew: SortedSet<Value>,
    /// The earlier reads of its key at its node that have no answer yet. The node may know their results already.
    reads: SortedSet<RequestId>,
    is_answered: bool,
}

/// What all clients saw. The clients of one node count as one writer, until the node crashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Clients {
    writes: SortedMap<Value, Write>,
    /// What the clients of each node have read or written under each key.
    contexts: SortedMap<(NodeId, Key), SortedSet<Value>>,
    /// The requests without an answer. A read that must be fresh has the writes that were answered before it.
    open: SortedMap<(NodeId, RequestId), (Request, SortedSet<Value>)>,
    /// The values at each node when it last moved.
    stored: SortedMap<NodeId, SortedSet<Value>>,
}

impl Clients {
    pub(super) fn ask(&mut self, node: NodeId, id: RequestId, request: Request, is_fresh: bool) {
        let mut due = SortedSet::new();
        match request {
            Request::Get(key) if is_fresh => due.extend(self.answered(Some(key))),
            Request::Get(_) => {}
            Request::Put(key, value) => {
                let open = self
                    .open
                    .iter()
                    .filter(|((at, _), (it, _))| *at == node && *it == Request::Get(key));
                let reads = open.map(|((_, id), _)| *id).collect();
                let context = self.contexts.entry((node, key)).or_default();
                self.writes.insert(
                    value,
                    Write { node, key, knew: context.clone(), reads, is_answered: false },
                );
                context.insert(value);
            }
        }
        self.open.insert((node, id), (request, due));
    }

    /// Judges an answer.
    pub(super) fn hear(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: &Response,
    ) -> Result<(), Broken> {
        match (self.open.remove(&(node, id)), response) {
            (Some((Request::Put(_, value), _)), Response::Kept(..)) => {
                self.writes.entry(value).and_modify(|write| write.is_answered = true);
                Ok(())
            }
            (Some((Request::Get(key), due)), Response::There(siblings)) => {
                self.read((node, id), key, &siblings.values().collect(), &due)
            }
            _ => Err(Broken::new(
                "availability",
                format!("{node} gives an answer that fits no request"),
            )),
        }
    }

    /// A node has crashed.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.open.retain(|(at, _), _| *at != node);
        self.contexts.retain(|(at, _), _| *at != node);
    }

    /// Notes the values at a node. Returns whether one of the last time is gone.
    pub(super) fn note_stored(&mut self, node: NodeId, values: SortedSet<Value>) -> bool {
        let before = self.stored.entry(node).or_default();
        let has_dropped = !before.is_subset(&values);
        *before = values;
        has_dropped
    }

    /// An answered write, of one key or of any, that is neither among these values nor replaced by one of them.
    pub(super) fn lost(
        &self,
        key: Option<Key>,
        values: impl Iterator<Item = Value>,
    ) -> Option<Value> {
        let covered = self.covered(values);
        self.answered(key).inspect(|_| checked("no_loss")).find(|value| !covered.contains(value))
    }

    fn read(
        &mut self,
        (node, id): (NodeId, RequestId),
        key: Key,
        found: &SortedSet<Value>,
        due: &SortedSet<Value>,
    ) -> Result<(), Broken> {
        if let Some(value) =
            found.iter().find(|it| self.writes.get(it).is_none_or(|it| it.key != key))
        {
            return Err(Broken::new(
                "no_loss",
                format!("{node} reads {value:?} under {key:?}, which no client wrote there"),
            ));
        }
        checked_if("freshness", || !due.is_empty());
        if let Some(value) = due.difference(&self.covered(found.iter().copied())).next() {
            return Err(Broken::new(
                "freshness",
                format!("{node} reads, and does not find {value:?}"),
            ));
        }
        self.contexts.entry((node, key)).or_default().extend(found);
        for (value, write) in &mut self.writes {
            if write.node == node && write.reads.remove(&id) {
                write.knew.extend(found.range(..*value));
            }
        }
        Ok(())
    }

    fn answered(&self, key: Option<Key>) -> impl Iterator<Item = Value> {
        let is_such =
            move |write: &Write| write.is_answered && key.is_none_or(|key| key == write.key);
        self.writes.iter().filter(move |(_, write)| is_such(write)).map(|(value, _)| *value)
    }

    /// These values, and all that their writers may have known.
    fn covered(&self, values: impl Iterator<Item = Value>) -> SortedSet<Value> {
        let mut covered: SortedSet<Value> = values.collect();
        // A writer knows only smaller values, so one pass downwards finds all.
        for (value, write) in self.writes.iter().rev() {
            if !covered.contains(value) {
                continue;
            }
            covered.extend(&write.knew);
            if !write.reads.is_empty() {
                let earlier = self.writes.range(..*value).filter(|(_, it)| it.key == write.key);
                covered.extend(earlier.map(|(value, _)| *value));
            }
        }
        covered
    }
}
