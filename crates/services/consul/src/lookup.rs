//! Executes and explains prepared queries, and answers `agent/health/service`.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use quorate_frontend::plain_http::text;
use quorate_kv::auth::Access::Read;
use quorate_kv::auth::policy::Resource;
use quorate_registry::layout::Section;
use quorate_registry::nodes;
use quorate_registry::records::Status;
use quorate_registry::rights::{MissingRight, Rights};
use quorate_registry::view::View;
use rand::seq::SliceRandom;

use crate::call::{Execution, Instances, Lookup, Query, ReadOptions};
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::reply::JSON;
use crate::select::{Catalog, Health, RECORD_BYTES, Selection};
use crate::service::{Service, pretty};
use crate::{json, permissions};

/// Marks a response whose status tells the health of instances.
pub(crate) const HEALTH_HEADER: &str = "x-consul-reason";
pub(crate) const NO_INSTANCE: &str = "this agent has no such instance";

impl Service {
    pub(crate) async fn look_up(
        &self,
        lookup: &Lookup,
        options: ReadOptions,
        caller: &Caller,
    ) -> Result<Response<Bytes>, ConsulError> {
        let (revision, health, selection) = self.agent.read(|view| {
            // The users are at least as new as the view, so the answer has nothing that was written after a revocation.
            let rights = caller.rights(&self.agent)?;
            let (health, selection) = match lookup {
                Lookup::AgentHealth { instances, .. } => self
                    .agent_health(view, instances, &rights)
                    .map(|(health, all)| (Some(health), all))?,
                Lookup::Execute(execution) => (None, self.execute(view, execution, rights)?),
                Lookup::Explain(name) => (None, explain(view, name, &rights)?),
            };
            Ok::<_, ConsulError>((view.revision(), health, selection))
        })?;
        if let (Lookup::AgentHealth { is_text: true, .. }, Some(health)) = (lookup, health) {
            return Ok(health_response(health, None));
        }
        let body = self.answers.encode(selection).await?;
        let body = if options.is_pretty { pretty(body) } else { body };
        if let Some(health) = health {
            return Ok(health_response(health, Some(body)));
        }
        let mut response = text(StatusCode::OK, JSON, body);
        self.add_read_headers(&mut response, revision.0.cast_unsigned(), options);
        Ok(response)
    }

    fn agent_health(
        &self,
        view: &View,
        instances: &Instances,
        rights: &Rights,
    ) -> Result<(Health, Selection), ConsulError> {
        let catalog = Catalog::new(view, &self.answers.node, Some(rights));
        let found = match instances {
            Instances::WithId(id) => {
                permissions::authorize_read(rights, view, &Query::AgentService(id.clone()))?;
                catalog.agent_health(view.instance(id).as_slice(), false)
            }
            Instances::OfService { node, service } => {
                MissingRight::unless(
                    rights.may(Read, Resource::Service, service),
                    Read,
                    "service",
                    service,
                )?;
                let own =
                    view.instances_of(service).filter(|it| nodes::node_of(&it.id) == node.as_str());
                catalog.agent_health(&Vec::from_iter(own), true)
            }
        };
        found.ok_or_else(|| ConsulError::new(StatusCode::NOT_FOUND, NO_INSTANCE))
    }

    fn execute(
        &self,
        view: &View,
        execution: &Execution,
        mut rights: Rights,
    ) -> Result<Selection, ConsulError> {
        let query =
            view.resolve_query(&execution.name).ok_or_else(ConsulError::query_not_found)?.record;
        if !query.token_hash.is_empty() && rights.table().is_enabled() {
            let token = Caller::of_secret_hash(rights.table(), &query.token_hash);
            rights = token.ok_or_else(ConsulError::acl_not_found)?.rights(&self.agent)?;
        }
        permissions::authorize_read(&rights, view, &Query::Services)?;
        let catalog = Catalog::new(view, &self.answers.node, Some(&rights));
        let mut found = catalog.tagged(&query.service, &[]);
        found.retain(|(_, instance)| query.finds(view, instance));
        found.shuffle(&mut rand::rng());
        let near = nearest_node(view, execution, &query.near);
        let (mut first, others): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|(node, _)| near.as_deref() == Some(&*node.id));
        first.extend(others);
        first.truncate(execution.instances_max);
        let (Selection { bytes, encode, .. }, datacenter) =
            (catalog.with_checks(first), view.datacenter());
        Ok(Selection::new(RECORD_BYTES + bytes, move || {
            json::object(&[
                ("Service", json::encode(&query.service)),
                ("Nodes", encode()),
                ("DNS", json::object(&[("TTL", json::encode(&query.dns_ttl))])),
                ("Datacenter", json::encode(&datacenter)),
                ("Failovers", b"0".to_vec()),
            ])
        }))
    }
}

/// The response to `agent/health/service`. Without JSON, its body is one word.
pub(crate) fn health_response(health: Health, json: Option<Bytes>) -> Response<Bytes> {
    let status = match health {
        Health::Checked(Status::Passing) => StatusCode::OK,
        Health::Checked(Status::Warning) => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response: Response<Bytes> = match json {
        Some(body) => text(status, JSON, body),
        None => text(status, "text/plain", health.word()),
    };
    response.headers_mut().insert(HEALTH_HEADER, HeaderValue::from_static(health.word()));
    response
}

fn explain(view: &View, name: &str, rights: &Rights) -> Result<Selection, ConsulError> {
    let query = view.resolve_query(name).ok_or_else(ConsulError::query_not_found)?;
    permissions::authorize_query(rights, &query.record, name)?;
    Ok(Selection::new(RECORD_BYTES, move || {
        json::object(&[("Query", json::encode(&json::prepared_query(&query)))])
    }))
}

/// The key of the node whose instances come first.
fn nearest_node(view: &View, execution: &Execution, of_query: &str) -> Option<String> {
    let near = if execution.near.is_empty() { of_query } else { execution.near.as_str() };
    match near {
        "" => None,
        // Behind an agent, the caller's address is that of the agent's host.
        "_ip" if execution.agent.is_empty() => {
            view.first_at(Section::Node, execution.caller).map(String::from)
        }
        "_agent" | "_ip" => Some(execution.agent.clone()),
        name => Some(nodes::key(name)),
    }
}
