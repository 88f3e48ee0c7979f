//! Brings the verdicts of transactions to their participants. Any number of nodes may do that at once, for the same one too.

use std::time::Duration;

use crate::groups::transactions::{Ending, Hold, Participant, Ticket, Verdict};
use crate::groups::{Command, Reply, Request};
use crate::transactions::{Delivery, Unfinished};
use crate::{KafkaRequest, KafkaResponse};
use quorate_multiraft::directory::COORDINATORS;

use super::{Catalog, EventLoop, Failure};
use crate::KafkaClient;

impl KafkaClient {
    /// Delivers a verdict to all participants of its transaction, and then asks the coordinator to complete it.
    ///
    /// The result gives the coordinator's reply. It need not be awaited: later requests from this node follow it.
    ///
    /// # Errors
    /// If a participant has not confirmed. The coordinator's node then tries again.
    pub async fn finish_transaction(
        &self,
        ending: &Ending,
    ) -> Result<impl Future<Output = Result<Reply, Failure>> + use<>, Failure> {
        let confirmed = match ending.is_tentative {
            true => self.confirm(ending).await?,
            false => None,
        };
        let ending = confirmed.as_ref().unwrap_or(ending);
        self.deliver(ending.verdict, &ending.participants).await?;
        Ok(self.ask_coordinator(Request::new(&ending.id, Command::Complete(ending.verdict.ticket))))
    }

    /// Asks what has become of a transaction, and tells a participant if its verdict will not come otherwise.
    ///
    /// # Errors
    /// If either shard has not answered.
    pub async fn resolve_doubt(&self, ticket: Ticket, of: Participant) -> Result<(), Failure> {
        let inquiry = Request::for_shard(ticket.coordinator, Command::Inquire(ticket));
        match self.ask_coordinator(inquiry).await? {
            Reply::Verdict(verdict) => self.deliver(verdict, &[of]).await,
            _ => Ok(()),
        }
    }

    /// What the leaders on this node want done; none if the node has stopped.
    pub async fn unfinished_transactions(&self, with_doubts: bool) -> Option<Unfinished> {
        let mut all = Unfinished::default();
        for number in 0..self.loop_count() {
            let request = KafkaRequest::Unfinished { with_doubts };
            let some = match self.post_kafka(EventLoop(number), request).await {
                Ok(KafkaResponse::Unfinished(some)) => some,
                Err(Failure::Unknown) if number == 0 => return None,
                _ => continue,
            };
            all.endings.extend(some.endings);
            all.doubts.extend(some.doubts);
            all.census += some.census;
        }
        Some(all)
    }

    /// Makes all coordinators put off commits for a time, or ends that if it is zero. A holder's call replaces its earlier one.
    ///
    /// Returns a count that rises with each step of a commit. If two calls give the same, views of the coordinators and then of
    /// the partitions that were taken between them tear no transaction.
    ///
    /// # Errors
    /// If a coordinator has not confirmed. The others may hold.
    pub async fn hold_commits(&self, holder: u64, time: Duration) -> Result<u64, Failure> {
        let hold = Hold { holder, time_ms: time.as_millis().try_into().unwrap_or(u64::MAX) };
        let ask = |shard| self.ask_coordinator(Request::for_shard(shard, Command::Hold(hold)));
        let mut sum = 0;
        for answer in (0..COORDINATORS).map(ask).collect::<Vec<_>>() {
            let Reply::Count(count) = answer.await? else { return Err(Failure::Overloaded) };
            sum += count;
        }
        Ok(sum)
    }

    /// Has a coordinator that has lost entries adopt the verdict that participants have got from those. Returns the ending to go
    /// on with; none below the feature level for that.
    async fn confirm(&self, ending: &Ending) -> Result<Option<Ending>, Failure> {
        let catalog = self.catalog(true).await.map_err(|_| Failure::Unavailable)?;
        if !catalog.stores_verdicts() {
            return Ok(None);
        }
        let (ticket, mut asked, mut answers) = (ending.verdict.ticket, Vec::new(), Vec::new());
        for participant in &ending.participants {
            if let Delivery::Ask(event_loop, request) =
                Delivery::of_recall(ticket, participant, catalog.directory(), self.steady_time())
            {
                asked.push(self.post_kafka(event_loop, *request));
            }
        }
        for answer in asked {
            answers.push(answer.await.ok().and_then(|it| it.recalled()));
        }
        let verdict = ending.verdict_after(&answers).ok_or(Failure::Unavailable)?;
        match self.ask_coordinator(Request::new(&ending.id, Command::Confirm(verdict))).await? {
            Reply::Ending(confirmed) => Ok(Some(confirmed)),
            // Another node has completed it.
            Reply::Done(()) => Ok(Some(Ending { participants: Vec::new(), ..ending.clone() })),
            _ => Err(Failure::Unavailable),
        }
    }

    /// Asks all participants together. One that fails does not keep the others waiting.
    async fn deliver(&self, verdict: Verdict, participants: &[Participant]) -> Result<(), Failure> {
        let plan = |catalog: &Catalog| -> Vec<_> {
            let (directory, at) = (catalog.directory(), self.steady_time());
            participants.iter().map(|it| Delivery::of(verdict, it, directory, at)).collect()
        };
        let mut deliveries = plan(&self.cached_catalog());
        // A participant that the newest directory lacks too was lost in the recovery of a cluster.
        if deliveries.contains(&Delivery::NotYet) {
            deliveries = plan(&*self.catalog(true).await.map_err(|_| Failure::Unavailable)?);
        }
        let (mut answers, mut is_done) = (Vec::new(), true);
        for delivery in deliveries {
            if let Delivery::Ask(event_loop, request) = delivery {
                answers.push(self.post_kafka(event_loop, *request));
            }
        }
        for answer in answers {
            is_done &= answer.await.is_ok_and(|it| it.is_settled());
        }
        is_done.then_some(()).ok_or(Failure::Unavailable)
    }
}
