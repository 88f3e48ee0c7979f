//! What the clients have asked and were answered. The claims are judged by this alone, and never by the state of a node.

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_protocols::transaction::sequencer::{Event, Request, Response, Revision, Write};

use crate::check::{checked, checked_if};
use crate::harness::Broken;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Clients {
    /// The greatest revision in any answer.
    newest: Revision,
    /// The requests without an answer, each with what `newest` was when it began.
    open: SortedMap<(NodeId, RequestId), (Request, Revision)>,
    /// The writes that no answer has shown yet, with the same. A write may take effect although its node has crashed.
    unseen: SortedMap<Write, Revision>,
    /// The writes that some answer has shown.
    seen: SortedMap<Revision, Write>,
    /// The greatest revision of a read, and the greatest progress of a watch. Each answer had all writes up to it that were seen
    /// before. So a write up to it that is seen later was missing there.
    read_upto: Revision,
    watched_upto: Revision,
    /// Of each node's watch: the revision of its last event, and its progress.
    watches: SortedMap<NodeId, (Revision, Revision)>,
}

impl Clients {
    pub(super) fn seen(&self) -> &SortedMap<Revision, Write> {
        &self.seen
    }

    /// Whether a read has returned a write.
    pub(super) fn has_read_a_write(&self) -> bool {
        self.seen.range(..=self.read_upto).next().is_some()
    }

    /// How many writes the furthest watch has delivered.
    pub(super) fn watched(&self) -> usize {
        self.seen.range(..=self.watched_upto).count()
    }

    pub(super) fn ask(&mut self, node: NodeId, id: RequestId, request: Request) {
        self.open.insert((node, id), (request, self.newest));
        if let Request::Write(_, write) = request {
            self.unseen.insert(write, self.newest);
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.open.retain(|(at, _), _| *at != node);
        self.watches.remove(&node);
    }

    pub(super) fn hear(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: &Response,
    ) -> Result<(), Broken> {
        let Some((request, known)) = self.open.remove(&(node, id)) else {
            return Err(Broken::new("termination", format!("{node} answers a request twice")));
        };
        checked_if("real_time", || known > Revision(0) && request != Request::Watch);
        match (request, response) {
            (Request::Write(_, write), Response::Written(event)) if event.1 == write => {
                self.see(*event)
            }
            (Request::Read, Response::Read(at, _)) if *at < known => {
                let what = format!("a read is at {at:?}, and began when a client knew {known:?}");
                Err(Broken::new("real_time", what))
            }
            (Request::Read, Response::Read(at, events)) => self.read(*at, events),
            (Request::ReadAt(named), Response::Read(at, events)) if named == *at => {
                self.read(named, events)
            }
            (Request::ReadAt(at), Response::FutureRevision) if at > known => Ok(()),
            (Request::ReadAt(at), Response::FutureRevision) => {
                let what = format!("{at:?} is refused as future, and a client knew {known:?}");
                Err(Broken::new("real_time", what))
            }
            // Only a crash lets a watch begin again, whatever the node calls its answer.
            (
                Request::Watch,
                Response::Created(events, progress) | Response::Watched(events, progress),
            ) => self.watch(node, events, *progress),
            _ => Err(Broken::new("termination", format!("{request:?} is answered {response:?}"))),
        }
    }

    /// A watch that waits although a client knows of a write beyond its progress.
    pub(super) fn held_back(&self) -> Option<(NodeId, Event)> {
        let (revision, write) = self.seen.last_key_value()?;
        let is_behind = |node: &NodeId| self.watches.get(node).is_none_or(|it| it.1 < *revision);
        let waiting = self.open.iter().filter(|(_, (request, _))| *request == Request::Watch);
        let node = waiting.map(|((node, _), _)| *node).find(is_behind)?;
        Some((node, Event(*revision, *write)))
    }

    /// A write or read without an answer.
    pub(super) fn unanswered(&self) -> Option<(NodeId, Request)> {
        let mut open = self.open.iter().map(|((node, _), (request, _))| (*node, *request));
        open.find(|(_, request)| *request != Request::Watch)
    }

    /// An answer shows a write with its revision.
    fn see(&mut self, event: Event) -> Result<(), Broken> {
        checked("uniqueness");
        let Event(revision, write) = event;
        let broken = |claim, how: String| Err(Broken::new(claim, format!("{event:?} {how}")));
        match self.seen.insert(revision, write) {
            Some(other) if other == write => return Ok(()),
            Some(other) => return broken("uniqueness", format!("has the revision of {other:?}")),
            None => self.newest = self.newest.max(revision),
        }
        let Some(known) = self.unseen.remove(&write) else {
            return broken("uniqueness", "has another revision too, or had no client".to_owned());
        };
        if revision <= self.read_upto {
            broken("snapshot", format!("was missing from a read at {:?}", self.read_upto))
        } else if revision <= self.watched_upto {
            broken("progress", format!("appears after progress to {:?}", self.watched_upto))
        } else if revision <= known {
            broken("real_time", format!("began when a client knew {known:?}"))
        } else {
            Ok(())
        }
    }

    fn read(&mut self, at: Revision, events: &[Event]) -> Result<(), Broken> {
        events.iter().try_for_each(|event| self.see(*event))?;
        let due: Vec<Event> =
            self.seen.range(..=at).map(|(at, write)| Event(*at, *write)).collect();
        checked("snapshot");
        if due != events {
            let what = format!("a read at {at:?} returns {events:?} instead of {due:?}");
            return Err(Broken::new("snapshot", what));
        }
        (self.read_upto, self.newest) = (self.read_upto.max(at), self.newest.max(at));
        Ok(())
    }

    fn watch(&mut self, node: NodeId, events: &[Event], progress: Revision) -> Result<(), Broken> {
        let (mut last, reported) = self.watches.get(&node).copied().unwrap_or_default();
        let broken = |claim, how| Err(Broken::new(claim, format!("the watch of {node} {how}")));
        checked("progress");
        checked_if("watch_order", || !events.is_empty());
        for event in events {
            self.see(*event)?;
            if self.first_after(last) != Some(*event) {
                return broken("watch_order", format!("delivers {event:?}, which is not the next"));
            }
            last = event.0;
        }
        if let Some(missing) = self.first_after(last).filter(|event| event.0 <= progress) {
            return broken("progress", format!("reports {progress:?} before {missing:?}"));
        }
        if progress < reported.max(last) {
            return broken("progress", format!("goes back to {progress:?}"));
        }
        // Otherwise a watch that is stuck could answer every request, and would never be seen to wait.
        if progress == reported {
            return broken("watch_liveness", format!("answers, and is still at {progress:?}"));
        }
        self.watches.insert(node, (last, progress));
        self.watched_upto = self.watched_upto.max(progress);
        self.newest = self.newest.max(progress);
        Ok(())
    }

    fn first_after(&self, revision: Revision) -> Option<Event> {
        let mut later = self.seen.range(Revision(revision.0 + 1)..);
        later.next().map(|(at, write)| Event(*at, *write))
    }
}
