//! The judge of snapshot isolation: what clients were told, beside all that any row has ever had on its disk.

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_protocols::transaction::percolator::{Cell, Done, Outcome, Percolator, Timestamp};

use crate::check::{checked, checked_if};
use crate::harness::Broken;

/// What has happened. Transactions go by their start timestamps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// The greatest commit timestamp that a writer was told.
    newest: Timestamp,
    /// What that was when each open request began.
    open: SortedMap<(NodeId, RequestId), Timestamp>,
    answers: SortedSet<Done>,
    outcomes: SortedMap<Timestamp, Outcome>,
    /// The transactions that have tried to write each row. One that commits has a version there, even while the row is locked.
    writers: SortedMap<Cell, SortedSet<Timestamp>>,
}

impl History {
    pub(super) fn answers(&self) -> impl Iterator<Item = &Done> {
        self.answers.iter()
    }

    pub(super) fn asked(&mut self, node: NodeId, id: RequestId) {
        self.open.insert((node, id), self.newest);
    }

    pub(super) fn crashed(&mut self, node: NodeId, orphans: &SortedSet<RequestId>) {
        self.open.retain(|(at, id), _| *at != node || !orphans.contains(id));
    }

    pub(super) fn answered(
        &mut self,
        node: NodeId,
        id: RequestId,
        done: &Done,
    ) -> Result<(), Broken> {
        let (before, start) = (self.open.remove(&(node, id)).unwrap_or_default(), done.start);
        checked_if("external_consistency", || before.0 > 0);
        if start <= before {
            let what = format!(
                "a transaction of {node} starts at {start:?}, after a commit at {before:?}"
            );
            return Err(Broken::new("external_consistency", what));
        }
        for cell in &done.writes {
            self.note(*cell, start, Some(done.outcome))?;
            if let Outcome::Committed(at) = done.outcome {
                self.newest = self.newest.max(at);
            }
        }
        self.answers.insert(done.clone());
        self.is_isolated()
    }

    pub(super) fn look_at(&mut self, node: NodeId, state: &Percolator) -> Result<(), Broken> {
        let mut is_news = false;
        for (key, row) in state.rows() {
            let locked = row.lock().map(|lock| (lock.start, None));
            let ended = row.ended().iter().map(|(start, outcome)| (*start, Some(*outcome)));
            for (start, outcome) in ended.chain(locked) {
                is_news |= self.note(Cell(node, *key), start, outcome)?;
            }
        }
        if is_news { self.is_isolated() } else { Ok(()) }
    }

    pub(super) fn are_answered(&self) -> Result<(), Broken> {
        self.open.keys().next().map_or(Ok(()), |(node, _)| {
            Err(Broken::new("termination", format!("a transaction of {node} has not ended")))
        })
    }

    /// A read is compared with its snapshot once the outcome of its writer is known. In the end, that must be so for all reads.
    pub(super) fn are_reads_known(&self) -> Result<(), Broken> {
        for Done { start, seen, .. } in &self.answers {
            if let Some((cell, value)) = seen.iter().find(|(cell, it)| !self.is_known(**cell, **it))
            {
                let what = format!(
                    "{start:?} has read {cell:?} as of {value:?}, which has not committed there"
                );
                return Err(Broken::new("snapshot", what));
            }
        }
        Ok(())
    }

    /// Takes away, again and again, a transaction that no other has to precede. A cycle is left if there is no serial order.
    pub(super) fn is_serializable(&self) -> Result<(), Broken> {
        let precedes = |first: &Done, second: &Done| {
            let is_before = |writer: &Done, reader: &Done| matches!(writer.outcome, Outcome::Committed(at) if at < reader.start);
            let touches = |writer: &Done, reader: &Done| {
                writer.writes.iter().any(|cell| reader.seen.contains_key(cell))
            };
            let is_seen = touches(first, second) && is_before(first, second);
            let is_missed = touches(second, first) && !is_before(second, first);
            first != second && (is_seen || is_missed)
        };
        let mut rest: Vec<&Done> =
            self.answers().filter(|it| it.outcome != Outcome::Aborted).collect();
        checked_if("serializability", || rest.len() > 1);
        while let Some(free) =
            rest.iter().position(|it| !rest.iter().any(|other| precedes(other, it)))
        {
            rest.remove(free);
        }

        if rest.is_empty() {
            return Ok(());
        }
        let starts = crate::portrayal::listed(rest.iter().map(|done| done.start));
        Err(Broken::new(
            "serializability",
            format!("no order of {starts} explains what they have read"),
        ))
    }

    /// Whether this judge has seen a transaction write a row, and has seen it end.
    fn is_known(&self, cell: Cell, writer: Timestamp) -> bool {
        let has_written = self.writers.get(&cell).is_some_and(|all| all.contains(&writer));
        writer.0 == 0 || (has_written && self.outcomes.contains_key(&writer))
    }

    /// Returns whether any of it is new.
    fn note(
        &mut self,
        cell: Cell,
        start: Timestamp,
        outcome: Option<Outcome>,
    ) -> Result<bool, Broken> {
        let is_new = self.writers.entry(cell).or_default().insert(start);
        let Some(outcome) = outcome else { return Ok(is_new) };
        checked_if("atomicity", || self.outcomes.contains_key(&start));
        match self.outcomes.insert(start, outcome) {
            Some(known) if known != outcome => {
                let what =
                    format!("{start:?} is {outcome:?} for {cell:?}, and was {known:?} before");
                Err(Broken::new("atomicity", what))
            }
            known => Ok(is_new || known.is_none()),
        }
    }

    fn is_isolated(&self) -> Result<(), Broken> {
        for (cell, writers) in &self.writers {
            let committed = |start: &Timestamp| match self.outcomes.get(start)? {
                Outcome::Committed(at) => Some((*start, *at)),
                Outcome::Aborted => None,
            };
            let versions: Vec<(Timestamp, Timestamp)> =
                writers.iter().filter_map(committed).collect();
            checked_if("no_lost_update", || writers.len() > 1 && !versions.is_empty());
            if let Some([(first, _), (second, _)]) =
                versions.windows(2).find(|two| two[1].0 < two[0].1)
            {
                let what = format!(
                    "{first:?} and {second:?} are concurrent, and both have written {cell:?}"
                );
                return Err(Broken::new("no_lost_update", what));
            }
            for done in &self.answers {
                // A row is looked at only when its node has synced all. Until then, a reader may know more than this judge.
                let is_known = |seen: &&Timestamp| self.is_known(*cell, **seen);
                let Some(seen) = done.seen.get(cell).filter(is_known) else { continue };
                let due = versions.iter().rfind(|(_, at)| *at <= done.start);
                let due = due.map(|(start, _)| *start).unwrap_or_default();
                checked("snapshot");
                if *seen != due {
                    let start = done.start;
                    let what = format!(
                        "{start:?} has read {cell:?} as of {seen:?}, and its snapshot has the value of {due:?}"
                    );
                    return Err(Broken::new("snapshot", what));
                }
            }
        }
        Ok(())
    }
}
