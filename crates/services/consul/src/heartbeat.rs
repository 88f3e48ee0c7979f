//! Answers `agent/heartbeat`, `agent/rights` and `agent/force-leave`. `docs/internals/agent.md` describes the protocol of agents.

use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_frontend::origin::ClientOrigin;
use quorate_frontend::plain_http::text;
use quorate_registry::write::{Heartbeat, Removal, Write};
use quorate_registry::{nodes, records};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::call::{Call, HeartbeatOptions};
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::reply::JSON;
use crate::service::Service;
use crate::{audit, json};

/// How long `force-leave` waits for the end of a lease. Scripts call it right after they have stopped the host.
const LEASE_ENDS_WITHIN_MS: u64 = 30_000;
/// The leader finds an ended lease in its next round, and then writes.
const EXPIRY_DELAY: Duration = Duration::from_secs(4);
const CHECK_LEASE_EVERY: Duration = Duration::from_millis(200);

impl Service {
    /// A heartbeat that only renews a lease needs no other member.
    pub(crate) async fn heartbeat(
        &self,
        heartbeat: &Heartbeat,
        options: HeartbeatOptions,
        caller: &Caller,
        origin: &ClientOrigin,
    ) -> Result<Response<Bytes>, ConsulError> {
        caller.rights(&self.agent)?.change_node(&heartbeat.node.name)?;
        let node = nodes::key(&heartbeat.node.name);
        let mut stays_dead = false;
        if self.agent.read(|view| view.lease_for(heartbeat)).is_none() {
            self.agent.sync().await?;
            stays_dead = options.syncs_first && self.agent.read(|view| view.is_dead(&node));
            if !stays_dead {
                self.write_host(Write::Join(Box::new(heartbeat.clone())), caller, origin).await?;
            }
        }
        let mut reply = if stays_dead {
            json!({ "IsDead": true })
        } else {
            self.renew(heartbeat, &node).await?
        };
        if options.describes_cluster {
            let users = self.agent.table();
            reply["Members"] = self.roster.client_urls().into();
            reply["Datacenter"] = self.agent.datacenter().into();
            reply["UsersVersion"] = users.version().into();
            reply["UsersEnabled"] = users.is_enabled().into();
            reply["TakesTypes"] = self.roster.takes_kinds().into();
            // This is a state and no event, because the reply to the join may get lost.
            reply["LacksChecks"] = self
                .agent
                .read(|view| view.checks_on(&node).all(|it| nodes::is_agent_check(&it.id)))
                .into();
        }
        Ok(text(StatusCode::OK, JSON, json::encode(&reply)))
    }

    /// Tells a caller its own rights on a node.
    pub(crate) fn rights_on(
        &self,
        node: &str,
        caller: &Caller,
    ) -> Result<Response<Bytes>, ConsulError> {
        let mut rights = caller.rights(&self.agent)?.on_host(node);
        rights.expires_at_ms = caller.expiry(&self.agent.table()).map(|it| it.0);
        Ok(text(StatusCode::OK, "application/octet-stream", records::encode(&rights)))
    }

    /// Removes a host once its lease has ended. A running host keeps its sessions.
    pub(crate) async fn force_leave(
        &self,
        node: &str,
        caller: &Caller,
        origin: &ClientOrigin,
    ) -> Result<Response<Bytes>, ConsulError> {
        caller.rights(&self.agent)?.change_node(node)?;
        if self.agent.read(|view| view.agent_check(node).is_none()) {
            let why = format!(
                "No node found with name {:?} among the hosts with agents",
                nodes::name(node)
            );
            return Err(ConsulError::new(StatusCode::NOT_FOUND, why));
        }
        let began = Instant::now();
        while let Some(lease) = self.agent.read(|view| view.lease_of(node)) {
            let is_long = lease.ttl_ms > LEASE_ENDS_WITHIN_MS;
            if is_long || began.elapsed() > Duration::from_millis(lease.ttl_ms) + EXPIRY_DELAY {
                let why = format!(
                    "nothing was changed: the agent of {node:?} has its lease; catalog/deregister removes such a host"
                );
                return Err(ConsulError::new(StatusCode::CONFLICT, why));
            }
            sleep(CHECK_LEASE_EVERY).await;
        }
        self.agent.sync().await?;
        self.write_host(Write::Remove(Removal::Node(node.into())), caller, origin).await?;
        Ok(Response::default())
    }

    async fn renew(&self, heartbeat: &Heartbeat, node: &str) -> Result<Value, ConsulError> {
        let (lease, version) =
            self.agent.read(|view| (view.lease_for(heartbeat), view.version_of(node)));
        let lease = lease.ok_or_else(|| {
            ConsulError::internal("the node has just changed; send the heartbeat again")
        })?;
        self.agent.renew(lease).await?;
        Ok(json!({ "Lease": lease.began.0, "Version": version }))
    }

    /// The view must have just been synced.
    async fn write_host(
        &self,
        write: Write,
        caller: &Caller,
        origin: &ClientOrigin,
    ) -> Result<(), ConsulError> {
        let line = if self.config.audit {
            audit::Line::of(&Call::Write(write.clone()), caller.name(), origin.clone())
        } else {
            None
        };
        let result = self.write(write, caller, true).await;
        if let Some(line) = line {
            line.log(result.as_ref().map(|_| true));
        }
        result.map(drop)
    }
}
