//! Answers the calls about the host's own instances and checks, also while the members are away.
//!
//! A read and the renewal of a TTL need no member. Any other change goes to a member first if there is one, so that the program
//! gets that member's verdict, and finds the change in the catalog.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode, header};
use quorate_agent::WriteError;
use quorate_api_consul::ConsulError;
use quorate_api_consul::call::{Call, ClusterQuery, Lookup, Query, ReadOptions, Seen};
use quorate_api_consul::own_host::OwnHost;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_registry::nodes::local_id;
use quorate_registry::records::decode;
use quorate_registry::rights::HostRights;
use quorate_registry::write::{Refusal, Write};
use tokio::time::{sleep, timeout};

use crate::definitions::{Change, decode_call};
use crate::host::HostAgent;
use crate::local::{Decision, stored};
use crate::members::{MemberCall, Outcome};
use crate::plan::Depth;

/// After this time, a call goes on with the rights that the agent last knew.
const RIGHTS_WITHIN: Duration = Duration::from_secs(5);
/// The time for the list of the members while they are away.
const MEMBERS_WITHIN: Duration = Duration::from_secs(2);
/// The least time between two refreshes of all remembered rights. Some clusters create tokens all the time.
const REFRESH_RIGHTS_EVERY: Duration = Duration::from_secs(30);
const UNDECIDED: &str =
    "nothing was changed: the members are away, and the agent does not know this token's rights";

impl HostAgent {
    /// Answers `agent/self`, `agent/services`, `agent/service`, `agent/checks` and `agent/health`.
    pub(crate) async fn read_own(&self, call: &MemberCall) -> Outcome {
        let mut read = match decode_call(&Method::GET, &call.path, &[]) {
            Ok(read) => read,
            Err(error) => return Ok(text(error.status, TEXT, error.text)),
        };
        if let Call::Lookup(Lookup::AgentHealth { is_text, .. }, _) = &mut read {
            *is_text |= call
                .headers
                .get(header::ACCEPT)
                .is_some_and(|it| it.as_bytes().starts_with(b"text/plain"));
        }
        self.settled().await?;
        if let Call::Read(Query::AgentService(id), options) = &read {
            self.await_other_hash(local_id(id), *options, call, &read).await;
        }
        let rights = self.rights_of(&call.token).await;
        let own = rights.and_then(|it| self.answer_alone(&read, &it));
        // A member logs a denial, and knows the figures of the cluster for `agent/self`.
        let is_final = own.as_ref().is_some_and(|it| it.status() != StatusCode::FORBIDDEN)
            && !matches!(read, Call::Cluster(_));
        if !is_final && let Ok(response) = self.read_at_member(call).await {
            return Ok(response);
        }
        own.ok_or_else(|| UNDECIDED.into())
    }

    /// Answers `agent/members`. A member knows the list also without a majority. Without a member, the list has only this host.
    pub(crate) async fn list_members(&self, call: &MemberCall) -> Outcome {
        self.settled().await?;
        let waited = async {
            self.away().await;
            sleep(MEMBERS_WITHIN).await;
        };
        let why = tokio::select! {
            outcome = self.members.send(call) => match outcome {
                Ok(response) => return Ok(response),
                Err(why) => why,
            },
            () = waited => "no member has answered".into(),
        };
        let read = decode_call(&Method::GET, &call.path, &[]);
        if !matches!(read, Ok(Call::Cluster(ClusterQuery::Members { has_hosts: true }))) {
            return Err(why);
        }
        let rights = self.rights_of(&call.token).await.ok_or(UNDECIDED)?;
        let state = self.state();
        let node = rights.reads_node.then(|| stored("host", state.settings.node.clone()));
        Ok(OwnHost::list_alone(node.as_ref(), state.datacenter.as_ref().ok_or(why)?))
    }

    /// Takes a renewal that the known rights allow. It costs the members nothing. Gives back any other change.
    pub(crate) async fn renew(&self, change: Change) -> Result<Option<Change>, String> {
        self.settled().await?;
        let rights = self.rights_of(&self.token_for(&change.source)).await;
        let (is_away, mut state) = (self.is_away(), self.state());
        let is_allowed = state.local.allows(&change, rights.as_ref(), is_away) == Some(true);
        if !is_allowed
            || !(is_away || state.local.has_sent_check(&change))
            || !state.local.is_renewal(&change, state.settings.files.outputs_every.is_zero())
        {
            return Ok(Some(change));
        }
        state.local.apply(change, false, self.clock.now_ms());
        self.needs_save.notify_one();
        Ok(None)
    }

    /// Executes a change. The caller holds `changing`.
    pub(crate) async fn change(self: &Arc<Self>, change: Change, call: MemberCall) -> Outcome {
        self.settled().await?;
        // A member must judge the change on the records that the program sees.
        if self.state().is_behind {
            self.sync(Depth::Statuses).await;
        }
        let rights = self.rights_of(&call.token).await;
        let (is_allowed, validity, is_synced, is_renewal) = {
            let state = self.state();
            let local = &state.local;
            (
                local.allows(&change, rights.as_ref(), true),
                local.validate(&change),
                state.is_synced,
                local.is_renewal(&change, false),
            )
        };
        // A member accepts the failure of each check of a node from any user who may write the node. Only the agent needs that.
        let passes_for_agent = matches!(change.write, Write::UpdateCheck { .. })
            && rights.as_ref().is_some_and(|it| it.writes_node);
        match validity {
            // The members would take a program's word for a probe's result.
            Err(refusal @ Refusal::NoTtl(_)) => return Ok(refused(refusal)),
            // They cannot protect a record that the catalog lacks.
            _ if is_allowed == Some(false) && (!is_synced || passes_for_agent) => {
                return Ok(denied());
            }
            _ => {}
        }
        let response = match self.is_away() {
            true => None,
            // The call may have happened without an answer.
            false => self
                .send_change(&change, call.headers)
                .await
                .inspect_err(|_| self.state().local.definitions.mark_unsent())
                .ok(),
        };
        let Some(response) = response else {
            return self.change_alone(change, rights.as_ref());
        };
        // The catalog may have lost the record, or an earlier attempt may have removed it.
        let is_lost = response.status() == StatusCode::NOT_FOUND && is_allowed == Some(true);
        match validity {
            _ if response.status() != StatusCode::OK && !is_lost => return Ok(response),
            Err(refusal) => return Ok(refused(refusal)),
            Ok(()) => self.state().local.apply_new(change, !is_lost, self.clock.now_ms()),
        }
        if is_renewal {
            // The TTL may have ended during the call, and then has a new end.
            self.needs_tick.notify_one();
            self.needs_save.notify_one();
        } else {
            self.commit();
        }
        Ok(Response::default())
    }

    /// The current rights of a token, or else the last ones while the members do not answer. None if they are unknown.
    pub(crate) async fn rights_of(&self, token: &str) -> Option<HostRights> {
        if !self.is_away() {
            {
                let known = &mut self.state().rights;
                let current = known.current(token, self.clock.day_ms());
                if current.is_some() || !known.can_ask() {
                    return current;
                }
            }
            if let Ok(Ok(rights)) = timeout(RIGHTS_WITHIN, self.ask_for_rights(token)).await {
                return rights;
            }
        }
        self.state().rights.last(token, self.clock.day_ms())
    }

    /// Never returns. Without this, an outage would bring back the rights that an idle token has lost.
    pub(crate) async fn keep_rights_current(self: Arc<Self>) {
        let mut users = self.users_version.subscribe();
        loop {
            let wanted = self.stored_tokens();
            let outdated = self.state().rights.outdated(&wanted);
            for token in &outdated {
                drop(self.ask_for_rights(token).await);
            }
            match outdated.is_empty() {
                true => drop(users.changed().await),
                false => sleep(REFRESH_RIGHTS_EVERY).await,
            }
        }
    }

    /// A member holds a read with its own hash of an instance.
    async fn read_at_member(&self, call: &MemberCall) -> Outcome {
        if call.has_param("hash") && !self.is_away() {
            self.members.send(call).await
        } else {
            self.send_while_present(call.clone()).await
        }
    }

    fn change_alone(self: &Arc<Self>, change: Change, rights: Option<&HostRights>) -> Outcome {
        let decision = self.state().local.decide_alone(change, rights, self.clock.now_ms());
        match decision {
            Decision::Done | Decision::Queued => {}
            Decision::Denied => return Ok(denied()),
            Decision::Refused(refusal) => return Ok(refused(refusal)),
            Decision::Undecided => return Err(UNDECIDED.into()),
            Decision::QueueIsFull => {
                let why = "nothing was changed: the members are away, and too many calls with unknown tokens wait for them";
                return Ok(text(StatusCode::TOO_MANY_REQUESTS, TEXT, why));
            }
        }
        {
            let mut state = self.state();
            (state.is_behind, state.is_synced) = (true, false);
        }
        self.commit();
        Ok(Response::default())
    }

    /// None if the rights do not decide the read.
    fn answer_alone(&self, read: &Call, rights: &HostRights) -> Option<Response<Bytes>> {
        let state = self.state();
        if !state.local.allows_read(read, rights)? {
            return Some(denied());
        }
        let records = state.local.records_for(read, rights, &state.settings.node)?;
        match read {
            Call::Cluster(_) => Some(records.describe(state.datacenter.as_ref()?)),
            read => records.answer(read),
        }
    }

    /// Blocks while an instance has the hash that an allowed caller has seen.
    async fn await_other_hash(
        &self,
        id: &str,
        options: ReadOptions,
        call: &MemberCall,
        read: &Call,
    ) {
        let Some(Seen::Hash(seen)) = options.seen else { return };
        let (mut changes, mut users) = (self.changes.subscribe(), self.users_version.subscribe());
        let changed = async {
            loop {
                let rights = self.rights_of(&call.token).await;
                let is_same = {
                    let local = &self.state().local;
                    let instance =
                        local.definitions.instances.get(id).and_then(|it| it.instance.as_deref());
                    instance.map(OwnHost::hash) == Some(seen)
                        && rights.is_some_and(|it| local.allows_read(read, &it) == Some(true))
                };
                if !is_same {
                    return;
                }
                tokio::select! {
                    _ = changes.changed() => {}
                    _ = users.changed() => {}
                }
            }
        };
        drop(timeout(options.wait, changed).await);
    }

    /// An error means that no member serves. None means that one does, and has not told: the last rights must not count then.
    async fn ask_for_rights(&self, token: &str) -> Result<Option<HostRights>, String> {
        let response = self
            .send_while_present(MemberCall::new(Method::GET, "agent/rights", token.into()))
            .await?;
        let rights = match (response.status(), decode(response.body())) {
            (StatusCode::OK, Some(rights)) => Some(rights),
            (StatusCode::FORBIDDEN, _) => None,
            _ => return Ok(None),
        };
        self.needs_save.notify_one();
        Ok(Some(self.state().rights.learn(token, rights)))
    }
}

pub(crate) fn denied() -> Response<Bytes> {
    text(
        StatusCode::FORBIDDEN,
        TEXT,
        "Permission denied: the rights that the agent knows for this token do not allow the call",
    )
}

fn refused(refusal: Refusal) -> Response<Bytes> {
    let error = ConsulError::from(WriteError::Refused(refusal));
    text(error.status, TEXT, error.text)
}
