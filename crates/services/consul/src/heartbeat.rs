//! Answers `PUT agent/heartbeat`. `docs/internals/registry.md` describes the protocol of agents.

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_frontend::origin::ClientOrigin;
use quorate_frontend::plain_http::text;
use quorate_registry::nodes;
use quorate_registry::write::{Heartbeat, Write};

use crate::call::Call;
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::reply::JSON;
use crate::service::Service;
use crate::{audit, json};

impl Service {
    /// A heartbeat that only renews a lease needs no other member.
    pub(crate) async fn heartbeat(
        &self,
        heartbeat: &Heartbeat,
        caller: &Caller,
        origin: &ClientOrigin,
    ) -> Result<Response<Bytes>, ConsulError> {
        caller.rights(&self.agent)?.change_node(&heartbeat.node.name)?;
        if self.agent.read(|view| view.lease_for(heartbeat)).is_none() {
            self.join(Write::Join(Box::new(heartbeat.clone())), caller, origin).await?;
        }
        let node = nodes::key(&heartbeat.node.name);
        let (lease, version) =
            self.agent.read(|view| (view.lease_for(heartbeat), view.version_of(&node)));
        let lease = lease.ok_or_else(|| {
            ConsulError::internal("the node has just changed; send the heartbeat again")
        })?;
        self.agent.renew(lease).await?;
        let reply = serde_json::json!({ "Lease": lease.began.0, "Version": version });
        Ok(text(StatusCode::OK, JSON, json::encode(&reply)))
    }

    async fn join(
        &self,
        write: Write,
        caller: &Caller,
        origin: &ClientOrigin,
    ) -> Result<(), ConsulError> {
        self.agent.sync().await?;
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
