//! Holds the host's lease. `docs/internals/agent.md` describes the protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_client::Endpoint;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use crate::definitions::escaped;
use crate::host::HostAgent;
use crate::members::{MemberCall, json_of};

const BEATS_PER_TTL: u32 = 5;
/// Heartbeats also find dead members and lost records, so a long TTL does not make them rarer than this.
const INTERVAL_MAX: Duration = Duration::from_secs(3);
/// The time for a member's answer while no lease is at stake. A join is a write, and may raise the feature level.
const JOIN_WITHIN: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A returning host joins after so many failed syncs. A quota may refuse its lists for good.
const RETURNING_SYNCS_MAX: u32 = 3;
const NO_ANSWER_YET: &str = "no member has answered yet";
const HAS_LEFT: &str = "this host has left the catalog";

#[derive(Clone, PartialEq)]
pub(crate) enum Membership {
    /// The first heartbeat is in flight.
    Starting,
    /// The agent must not act for the node, for this reason.
    Outside(String),
    /// The host is dead, and the catalog may show an old health. The agent joins after a sync, or after so many more attempts.
    Returning(u32),
    /// The last successful heartbeat was sent at this time.
    Joined(Instant),
    Left,
}

impl HostAgent {
    /// Never returns.
    pub(crate) async fn hold_lease(self: Arc<Self>) {
        let (mut last, mut membership) = (Value::Null, self.membership.subscribe());
        loop {
            let began = Instant::now();
            let pause = match self.beat(&last["Lease"]).await {
                Ok(reply) if reply["IsDead"] == true => {
                    self.needs_sync.notify_one();
                    self.interval()
                }
                Ok(reply) => {
                    if reply["Lease"] != last["Lease"] {
                        tracing::info!("this host has joined the catalog");
                    }
                    let has_changed =
                        reply["Lease"] != last["Lease"] || reply["Version"] != last["Version"];
                    if has_changed || !self.state().is_synced {
                        self.needs_sync.notify_one();
                    }
                    last = reply;
                    self.interval()
                }
                Err(why) => {
                    self.warn("a heartbeat has failed", &why);
                    if self.has_lease() {
                        RETRY_AFTER.min(self.interval())
                    } else {
                        self.interval()
                    }
                }
            };
            let may_return = membership.wait_for(|it| *it == Membership::Returning(0));
            drop(timeout_at(began + pause, may_return).await);
        }
    }

    /// Whether a member has taken a heartbeat within the TTL.
    pub(crate) fn has_lease(&self) -> bool {
        matches!(*self.membership.borrow(), Membership::Joined(at) if at.elapsed() < self.flags.ttl)
    }

    pub(crate) fn is_returning(&self) -> bool {
        matches!(*self.membership.borrow(), Membership::Returning(_))
    }

    /// Whether the node's name belongs to no other agent.
    pub(crate) fn owns_node(&self) -> bool {
        self.has_lease() || self.is_returning()
    }

    /// Notes the end of a sync that began while the host was returning.
    pub(crate) fn note_returning_sync(&self, has_succeeded: bool) {
        self.membership.send_modify(|membership| {
            if let Membership::Returning(attempts) = membership {
                *attempts = if has_succeeded { 0 } else { attempts.saturating_sub(1) };
            }
        });
    }

    /// Whether no member has answered the last heartbeat.
    pub(crate) fn is_away(&self) -> bool {
        self.absence.borrow().is_some()
    }

    /// Returns the reason once the members are [away](HostAgent::is_away).
    pub(crate) async fn away(&self) -> String {
        let mut absence = self.absence.subscribe();
        let why = absence.wait_for(Option::is_some).await;
        why.ok().and_then(|it| it.clone()).unwrap_or_default()
    }

    /// Waits a while for the first successful heartbeat, because programs start together with their agent.
    pub(crate) async fn joined(&self) -> Result<(), String> {
        self.reach(|it| matches!(it, Membership::Joined(_))).await
    }

    /// Waits until the agent may act for the node, or the members are away. It fails if they refuse the host.
    pub(crate) async fn settled(&self) -> Result<(), String> {
        // A returning host waits for a sync, and the caller may hold `changing`.
        let may_act =
            |it: &Membership| matches!(it, Membership::Joined(_) | Membership::Returning(_));
        let joined = tokio::select! {
            biased;
            joined = self.reach(may_act) => joined,
            _ = self.away() => Ok(()),
        };
        if *self.membership.borrow() != Membership::Starting {
            return joined;
        }
        self.absence.send_replace(Some(NO_ANSWER_YET.into()));
        Ok(())
    }

    /// A heartbeat. It succeeds only with a token that may write the node. Unless it `revives`, a dead host stays dead.
    pub(crate) fn heartbeat(&self, token: String, revives: bool) -> MemberCall {
        let within = if self.has_lease() { self.interval() } else { JOIN_WITHIN };
        let settings = &self.state().settings;
        let datacenter = escaped(settings.files.datacenter.as_deref().unwrap_or_default());
        let order = if revives { "" } else { "&sync-first" };
        let path = format!("agent/heartbeat?cluster&dc={datacenter}{order}");
        MemberCall { within, ..MemberCall::put(&path, &settings.heartbeat, token) }
    }

    /// Removes the host from the catalog, and stops the agent unless a member refuses that. The caller holds `changing`.
    pub(crate) async fn leave(&self, token: String) -> Response<Bytes> {
        let call =
            MemberCall::put("catalog/deregister", &json!({ "Node": self.identity.name }), token);
        let _beating = self.beating.lock().await;
        match self.members.send(&MemberCall { within: JOIN_WITHIN, ..call }).await {
            Ok(response) if response.status() != StatusCode::OK => return response,
            Ok(_) => {
                tracing::info!("{HAS_LEFT}");
                self.membership.send_replace(Membership::Left);
            }
            Err(why) => self.leave_alone(&why),
        }
        Response::default()
    }

    /// Stops the agent while no member serves. As in Consul, the members then find the host dead.
    pub(crate) fn leave_alone(&self, why: &str) {
        tracing::warn!(
            "no member has removed this host, so it turns critical when its lease ends: {why}"
        );
        self.membership.send_replace(Membership::Left);
    }

    /// Waits a while until the membership `is_enough`.
    async fn reach(&self, is_enough: fn(&Membership) -> bool) -> Result<(), String> {
        let mut membership = self.membership.subscribe();
        let reached = membership.wait_for(|it| is_enough(it) || *it == Membership::Left);
        drop(timeout(JOIN_WITHIN, reached).await);
        let why = match &*self.membership.borrow() {
            membership if is_enough(membership) => return Ok(()),
            Membership::Left => return Err(HAS_LEFT.into()),
            Membership::Outside(why) => why.clone(),
            Membership::Returning(_) => "it was dead, and its sync is in flight".into(),
            _ => NO_ANSWER_YET.into(),
        };
        Err(format!("nothing was changed, because this host has not joined ({why})"))
    }

    /// `lease` is that of the last reply that had one.
    async fn beat(self: &Arc<Self>, lease: &Value) -> Result<Value, String> {
        let _beating = self.beating.lock().await;
        let (before, began) = (self.membership.borrow().clone(), Instant::now());
        if before == Membership::Left {
            return Err(HAS_LEFT.into());
        }
        let revives = before == Membership::Returning(0);
        let call = self.heartbeat(self.agent_token(), revives);
        let response = self.members.beat(&call, self.clock.now_ms()).await;
        let (status, absence) =
            (response.as_ref().ok().map(Response::status), response.as_ref().err().cloned());
        let reply = response.and_then(|it| json_of(&it));
        if status.is_some_and(|it| !it.is_server_error()) {
            self.note_cluster(reply.as_ref().unwrap_or(&Value::Null));
        }
        let is_dead = reply.as_ref().is_ok_and(|it| it["IsDead"] == true);
        // Without its lease, the node may have had another agent. A returning host has sent its records since then.
        let has_lost_lease = is_dead || reply.as_ref().is_ok_and(|it| it["Lease"] != *lease);
        if has_lost_lease && !matches!(before, Membership::Returning(_)) {
            self.state().send_all_again();
        }
        if is_dead || reply.as_ref().is_ok_and(|it| it["LacksChecks"] == true) {
            self.state().local.forget_stored_results(self.clock.now_ms());
            self.tick();
        }
        self.membership.send_modify(|membership| match (&*membership, &reply) {
            (Membership::Left, _) => {}
            (Membership::Returning(_), _) if is_dead && !revives => {}
            (_, Ok(_)) if is_dead => *membership = Membership::Returning(RETURNING_SYNCS_MAX),
            (_, Ok(_)) => *membership = Membership::Joined(began),
            // After a conflict, the node's records belong to another agent.
            (Membership::Joined(_), Err(_)) if status != Some(StatusCode::CONFLICT) => {}
            (_, Err(why)) => *membership = Membership::Outside(why.clone()),
        });
        self.absence.send_replace(absence);
        if reply.is_ok() && !is_dead {
            let call = self.heartbeat(self.agent_token(), false);
            self.members.try_better(&call, self.clock.now_ms()).await;
        } else if status == Some(StatusCode::FORBIDDEN) {
            self.on_disk(HostAgent::read_token_again).await?;
        }
        reply
    }

    /// Takes what a heartbeat's reply says about the cluster. A refusal or a member of 0.4.0 says nothing.
    fn note_cluster(&self, reply: &Value) {
        let urls =
            reply["Members"].as_array().into_iter().flatten().filter_map(Value::as_array).flatten();
        let urls = Vec::from_iter(urls.filter_map(|it| usable_url(it.as_str()?)));
        if !self.flags.only_endpoints && self.members.roster().learn(urls) {
            tracing::info!(members = ?self.members.roster().learned(), "learned the members' addresses");
            self.needs_save.notify_one();
        }
        let (version, mut state) = (reply["UsersVersion"].as_u64(), self.state());
        state.rights.note_users(version, reply["UsersEnabled"] == false);
        let takes_types = reply["TakesTypes"] == true;
        let is_refusal = reply.is_null();
        if !is_refusal
            && !std::mem::replace(&mut state.local.sends_types, takes_types)
            && takes_types
        {
            state.send_all_again();
        }
        if let Some(name) = reply["Datacenter"].as_str() {
            state.datacenter = Some(name.into());
        }
        if self.users_version.send_if_modified(|known| std::mem::replace(known, version) != version)
            || version.is_none()
        {
            self.needs_save.notify_one();
        }
    }

    /// A token may have expired, and its file may hold the next one.
    fn read_token_again(&self) -> Result<(), String> {
        let of_files = self.state().settings.files.agent_token.clone();
        let token = self.flags.agent_token(&self.identity, of_files)?;
        self.state().settings.agent_token = token;
        Ok(())
    }

    fn interval(&self) -> Duration {
        (self.flags.ttl / BEATS_PER_TTL).min(INTERVAL_MAX)
    }
}

/// A member's client URL as the roster has it; none if no other machine could connect to it.
fn usable_url(url: &str) -> Option<String> {
    let (scheme, address) = (url.split_once("://")?.0, url.parse::<Endpoint>().ok()?.to_string());
    let is_any = address.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified());
    (matches!(scheme, "http" | "https") && !is_any).then(|| format!("{scheme}://{address}"))
}
