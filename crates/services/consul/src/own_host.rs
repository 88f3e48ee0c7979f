//! The reads that a host's agent answers from its own records, with the JSON that a member gives.

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use prost::Message;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_registry::nodes::{self, local_id};
use quorate_registry::records::{Check, Instance, Node, Status};
use quorate_registry::view::Stored;

use crate::call::{Call, Instances, Lookup, Query};
use crate::filter::{Filter, schema};
use crate::json::{self, AgentService};
use crate::lookup::{NO_INSTANCE, health_response};
use crate::members::{describe_host, host_as_member};
use crate::reply::JSON;
use crate::select::Health;
use crate::service::pretty;

/// A host as one caller sees it. All ids are local ones.
#[derive(Debug)]
pub struct OwnHost {
    /// The host's record.
    pub node: Stored<Node>,
    /// The instances that the caller may read.
    pub instances: Vec<Stored<Instance>>,
    /// The checks, with their status and output.
    pub checks: Vec<OwnCheck>,
}

/// A check of an [`OwnHost`].
#[derive(Debug)]
pub struct OwnCheck {
    /// The record.
    pub stored: Stored<Check>,
    /// Whether the caller may read it. A hidden check still counts for the health of its instances.
    pub is_shown: bool,
}

impl OwnHost {
    /// Answers `agent/services`, `agent/service`, `agent/checks` or `agent/health`. None for any other call.
    pub fn answer(&self, call: &Call) -> Option<Response<Bytes>> {
        let (response, options) = match call {
            Call::Read(query, options) => (self.read(query, &Filter::default())?, options),
            Call::Lookup(Lookup::AgentHealth { instances, is_text }, options) => {
                (self.health(instances, *is_text), options)
            }
            _ => return None,
        };
        Some(if options.is_pretty { response.map(pretty) } else { response })
    }

    /// Answers `agent/self`.
    pub fn describe(&self, datacenter: &str) -> Response<Bytes> {
        let described =
            describe_host(&self.node, self.instances.len(), self.checks.len(), datacenter);
        text(StatusCode::OK, JSON, json::encode(&described))
    }

    /// Answers `agent/members` with only this host, unless the caller may not see it.
    pub fn list_alone(node: Option<&Stored<Node>>, datacenter: &str) -> Response<Bytes> {
        let listed = node.map(|it| host_as_member(it, datacenter));
        text(StatusCode::OK, JSON, json::list(listed.into_iter()))
    }

    /// The content hash of an instance, for which a blocking query waits.
    pub fn hash(instance: &Instance) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&instance.encode_to_vec());
        hasher.finish()
    }

    fn read(&self, query: &Query, filter: &Filter) -> Option<Response<Bytes>> {
        let mut hash = None;
        let body = match query {
            Query::WithFilter(query, text) => {
                return self.read(query, &Filter::parse(text, schema::of(query)?).ok()?);
            }
            Query::AgentServices(_) => {
                let all = self.instances.iter().map(|it| (&*it.id, AgentService::of(it)));
                json::map(all.filter(|(_, it)| filter.keeps(it)))
            }
            Query::AgentChecks(_) => {
                let shown = self.checks.iter().filter(|it| it.is_shown);
                let all = shown.map(|it| (&*it.stored.id, self.json(it)));
                json::map(all.filter(|(_, it)| filter.keeps(it)))
            }
            Query::AgentService(id) => {
                let Some(instance) = self.instance(local_id(id)) else {
                    let why = format!("unknown service ID: {:?}", local_id(id));
                    return Some(text(StatusCode::NOT_FOUND, TEXT, why));
                };
                let mut service = AgentService::of(instance);
                hash = Some(format!("{:x}", Self::hash(instance)));
                service.content_hash.clone_from(&hash);
                json::encode(&service)
            }
            _ => return None,
        };
        let mut response: Response<Bytes> = text(StatusCode::OK, JSON, body);
        let headers = response.headers_mut();
        // Clients parse these in each response to a read.
        for (name, value) in [
            ("x-consul-index", "1"),
            ("x-consul-knownleader", "true"),
            ("x-consul-lastcontact", "0"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if let Some(Ok(hash)) = hash.map(HeaderValue::try_from) {
            headers.insert("x-consul-contenthash", hash);
        }
        Some(response)
    }

    fn health(&self, asked: &Instances, is_text: bool) -> Response<Bytes> {
        let is_asked = |it: &&Stored<Instance>| match asked {
            Instances::WithId(id) => *it.id == *local_id(id),
            Instances::OfService { service, .. } => it.service.eq_ignore_ascii_case(service),
        };
        let (mut worst, mut entries) = (None, Vec::new());
        for instance in self.instances.iter().filter(is_asked) {
            let of = |owner| self.checks.iter().filter(move |it| it.stored.instance == owner);
            let checks = Vec::from_iter(of("").chain(of(&*instance.id)));
            let healths = checks.iter().map(|it| match nodes::is_maintenance(&it.stored.id) {
                true => Health::Maintenance,
                false => Health::Checked(it.stored.status()),
            });
            let health = healths.max().unwrap_or(Health::Checked(Status::Passing));
            worst = worst.max(Some(health));
            entries.push(json::AgentHealth {
                aggregated_status: health.word(),
                service: AgentService::of(instance),
                checks: checks.iter().filter(|it| it.is_shown).map(|it| self.json(it)).collect(),
            });
        }
        let Some(worst) = worst else { return text(StatusCode::NOT_FOUND, TEXT, NO_INSTANCE) };
        let body = (!is_text).then(|| match asked {
            Instances::WithId(_) => json::encode(&entries.pop()),
            Instances::OfService { .. } => json::list(entries.into_iter()),
        });
        health_response(worst, body.map(Bytes::from))
    }

    fn instance(&self, id: &str) -> Option<&Stored<Instance>> {
        self.instances.iter().find(|it| *it.id == *id)
    }

    fn json<'a>(&'a self, check: &'a OwnCheck) -> json::Check<'a> {
        let tags = self.instance(&check.stored.instance).map(|it| it.tags.as_slice());
        json::Check::of(&self.node, &check.stored, tags.unwrap_or_default())
    }
}
