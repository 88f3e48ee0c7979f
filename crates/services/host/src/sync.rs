//! Compares the catalog with the agent's records, and executes the [plan](crate::plan).
//!
//! A sync runs when a heartbeat shows that the catalog has changed, when the agent's records have changed, and periodically.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Response, StatusCode};
use quorate_registry::records::Status;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::definitions::{Change, escaped};
use crate::host::HostAgent;
use crate::members::{MemberCall, Outcome, json_of};
use crate::plan::{Depth, Listed, Registration, StatusReport, Step};
use crate::removals::INSTANCE;

/// The longest time between two syncs.
pub(crate) const SYNC_EVERY: Duration = Duration::from_secs(5 * 60);
const REPORT_ALL_EVERY: Duration = Duration::from_secs(24 * 3600);
/// The time for each member. Programs' changes wait for a sync.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

impl HostAgent {
    /// Never returns. The next heartbeat repeats a sync that has failed.
    pub(crate) async fn keep_synced(self: Arc<Self>) {
        // The agents of a fleet start together, and should not sync together.
        let mut outputs_at = Instant::now() + self.sync_interval().mul_f64(rand::random());
        let mut everything_at = outputs_at + REPORT_ALL_EVERY;
        loop {
            drop(timeout_at(outputs_at, self.needs_sync.notified()).await);
            let (now, mut depth) = (Instant::now(), Depth::Statuses);
            if now >= outputs_at {
                (outputs_at, depth) = (now + self.sync_interval(), Depth::Outputs);
            }
            if now >= everything_at {
                (everything_at, depth) = (now + REPORT_ALL_EVERY, Depth::Everything);
            }
            let _changing = self.changing.lock().await;
            self.sync(depth).await;
        }
    }

    /// The caller holds `changing`.
    pub(crate) async fn sync(self: &Arc<Self>, depth: Depth) {
        {
            let mut state = self.state();
            if std::mem::take(&mut state.must_send_all) {
                state.local.definitions.mark_unsent();
            }
        }
        // Without the lease, the node's name may belong to another agent.
        let is_returning = self.is_returning();
        let result = match self.owns_node() && !self.is_away() {
            true => self
                .sync_once(depth)
                .await
                .inspect_err(|why| self.warn("cannot bring the catalog up to date", why))
                .ok(),
            false => None,
        };
        let mut state = self.state();
        state.is_synced = result == Some(true) && !state.must_send_all;
        state.is_behind = result.is_none();
        drop(state);
        if is_returning {
            self.note_returning_sync(result == Some(true));
        }
    }

    /// Sends a call about the host's own records. It ends early when the heartbeats find the members away.
    pub(crate) async fn send_while_present(&self, call: MemberCall) -> Outcome {
        let call = MemberCall { within: ANSWER_WITHIN, ..call };
        tokio::select! {
            biased;
            why = self.away() => Err(why),
            outcome = self.members.send(&call) => outcome,
        }
    }

    /// Has a member execute a program's change, with the program's token.
    pub(crate) async fn send_change(&self, change: &Change, headers: http::HeaderMap) -> Outcome {
        let body = change.body_for_members(self.state().local.sends_types);
        let call = MemberCall::put(&change.path, &body, self.token_for(&change.source));
        self.send_while_present(MemberCall { headers, ..call }).await
    }

    fn sync_interval(&self) -> Duration {
        let every = self.state().settings.files.outputs_every;
        if every.is_zero() { SYNC_EVERY } else { every.clamp(Duration::from_secs(1), SYNC_EVERY) }
    }

    /// Returns whether no write was refused. An error means that no member serves.
    async fn sync_once(self: &Arc<Self>, depth: Depth) -> Result<bool, String> {
        let failures = self.state().local.plan_failures();
        for step in failures {
            // The comparison repeats a report that is refused, after it has registered what the catalog lacks.
            self.execute(step).await?;
        }
        let mut is_complete = self.compare(depth).await?;
        if !self.state().local.queue.is_empty() {
            is_complete &= self.submit_queue().await?;
            // A queued TTL may have ended.
            self.tick();
            is_complete &= self.compare(depth).await?;
        }
        Ok(is_complete)
    }

    async fn compare(&self, depth: Depth) -> Result<bool, String> {
        let listed = Listed {
            checks: self.list("agent/checks").await?,
            instances: self.list("agent/services").await?,
        };
        let steps = {
            let mut state = self.state();
            state.local.adopt(&listed, self.clock.now_ms());
            let sends_outputs =
                state.settings.files.outputs_every.is_zero() && depth < Depth::Outputs;
            state.local.plan(&listed, if sends_outputs { Depth::Outputs } else { depth })
        };
        self.needs_tick.notify_one();
        let mut is_complete = true;
        for step in steps {
            for (id, response) in self.execute(step).await? {
                // One refused record does not hold up the others.
                if let Err(why) = json_of(&response) {
                    self.warn(&format!("the members refuse a change of {id:?}"), &why);
                    is_complete = false;
                }
            }
        }
        Ok(is_complete)
    }

    /// Lets the members check the changes of tokens that the agent did not know. Returns whether the queue is empty now.
    async fn submit_queue(self: &Arc<Self>) -> Result<bool, String> {
        loop {
            let Some(change) = self.state().local.next_queued(self.clock.now_ms()) else {
                self.needs_save.notify_one();
                return Ok(true);
            };
            let is_valid = self.state().local.validate(&change).is_ok();
            let response = if is_valid {
                Some(self.send_change(&change, Default::default()).await?)
            } else {
                None
            };
            let status = response.as_ref().map(http::Response::status);
            if let Some(Err(why)) = response.as_ref().map(json_of) {
                self.warn(
                    "the members refuse a call that a program has made while they were away",
                    &why,
                );
            }
            if status.is_some_and(|it| it.is_server_error() || it == StatusCode::TOO_MANY_REQUESTS)
            {
                return Ok(false);
            }
            let (change, at_ms) = self.state().local.queue.remove(0);
            if status == Some(StatusCode::OK) {
                self.state().local.apply(change, true, at_ms);
                self.commit();
            }
        }
    }

    /// An agent that may not read its records still reports its checks.
    async fn list(&self, path: &str) -> Result<Value, String> {
        let response =
            self.send_while_present(MemberCall::new(Method::GET, path, self.agent_token())).await?;
        if response.status() == StatusCode::FORBIDDEN {
            self.warn(
                "cannot compare the catalog with the definitions",
                "allow the agent's login to read services",
            );
            return Ok(Value::Null);
        }
        json_of(&response)
    }

    /// Returns the id of each of the step's records, and the member's response.
    async fn execute(&self, step: Step) -> Result<Vec<(String, Response<Bytes>)>, String> {
        Ok(match step {
            Step::Register(calls) => {
                let sending =
                    Vec::from_iter(calls.into_iter().map(|it| self.send_registration(it)));
                join_all(sending).await.into_iter().collect::<Result<_, _>>()?
            }
            Step::Report(reports) => {
                let sending = Vec::from_iter(reports.into_iter().map(|it| self.report(it)));
                join_all(sending).await.into_iter().collect::<Result<_, _>>()?
            }
            Step::Remove { field, id } => {
                let response = self.remove(field, &id).await?;
                if response.status() == StatusCode::OK {
                    self.state().local.removals.confirm(field, &id);
                    self.needs_save.notify_one();
                }
                vec![(id, response)]
            }
        })
    }

    async fn send_registration(
        &self,
        call: Registration,
    ) -> Result<(String, Response<Bytes>), String> {
        let Registration { instance, checks, path, body, source } = call;
        let response =
            self.send_while_present(MemberCall::put(&path, &body, self.token_for(&source))).await?;
        let is_sent = response.status() == StatusCode::OK;
        self.state().local.definitions.mark(instance.as_deref(), &checks, is_sent);
        Ok((instance.unwrap_or_else(|| checks.concat()), response))
    }

    async fn report(&self, report: StatusReport) -> Result<(String, Response<Bytes>), String> {
        let StatusReport { check, status, output, instance, source, registered_by, is_for_agent } =
            report;
        let (path, body) = (
            format!("agent/check/update/{}", escaped(&check)),
            json!({ "Status": status.word(), "Output": output }),
        );
        let send = |token| self.send_while_present(MemberCall::put(&path, &body, token));
        // The agent's own token goes first where it is enough, because the others may have ended.
        let (given, own) = (self.token_for(&source), self.agent_token());
        let (first, second) = if is_for_agent { (own, given) } else { (given, own) };
        let mut response = send(first.clone()).await?;
        if response.status() == StatusCode::FORBIDDEN && second != first {
            response = send(second.clone()).await?;
        }
        let third = self.token_for(&registered_by);
        if response.status() == StatusCode::FORBIDDEN && third != first && third != second {
            response = send(third).await?;
        }
        match (response.status(), status) {
            (StatusCode::OK, Status::Critical) => self.state().local.reports.mark_told(&check),
            // A member of an earlier release demands the right on the service also for a failure.
            (StatusCode::FORBIDDEN, Status::Critical) if !instance.is_empty() => {
                self.remove(INSTANCE, &instance).await?;
            }
            // The next renewal then goes to a member, with a token that may still work.
            (StatusCode::FORBIDDEN, _) => {
                self.state().local.definitions.mark(None, std::slice::from_ref(&check), false);
            }
            _ => {}
        }
        Ok((check, response))
    }

    async fn remove(&self, field: &str, id: &str) -> Outcome {
        let body = json!({ "Node": self.identity.name, field: id });
        self.send_while_present(MemberCall::put("catalog/deregister", &body, self.agent_token()))
            .await
    }
}
