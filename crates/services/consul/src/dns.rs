//! Answers `PUT agent/dns`. An agent gets its DNS answers over HTTP, so that they have TLS and a login.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use quorate_agent::Agent;
use quorate_dns::{RightsSource, Sight, Source, Transport, respond};
use quorate_frontend::plain_http::text;
use quorate_kv::auth::Access::Read;
use quorate_kv::auth::policy::Resource;
use quorate_registry::rights::{MissingRight, Rights, builtin};

use crate::call::DnsQuery;
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::service::Service;

/// Marks the response of a member that knows the parameters of `agent/dns`. An earlier version ignores them.
pub const DNS_HEADER: &str = "x-quorate-dns";

/// The accessor in `--dns-token`.
#[derive(Debug)]
pub(crate) struct DnsToken(pub(crate) String);

impl RightsSource for DnsToken {
    fn rights(&self, agent: &Agent) -> Option<Rights> {
        let table = agent.table();
        if self.0 == builtin::ANONYMOUS || !table.is_enabled() {
            return Caller::Anonymous.rights(agent).ok();
        }
        let create_index = table.policies().tokens.get(&self.0)?.create_index;
        Caller::Token { accessor: self.0.clone(), create_index }.rights(agent).ok()
    }
}

impl Service {
    pub(crate) fn resolve(
        &self,
        query: &DnsQuery,
        caller: &Caller,
        has_synced: bool,
    ) -> Result<Response<Bytes>, ConsulError> {
        let response = self.agent.read(|view| {
            // The users are at least as new as the view, so the answer has nothing that was written after a revocation.
            let rights = caller.rights(&self.agent)?;
            let sees_all = rights.sees_all_nodes() && rights.may_all(Read, Resource::Service, "");
            MissingRight::unless(
                sees_all || query.is_filtered,
                Read,
                "all services and nodes",
                "",
            )?;
            let sight =
                Sight { rights: (!sees_all).then_some(&rights), only_passing: query.only_passing };
            let response =
                respond(&query.message, Transport::Tcp, Source { view, has_synced, sight });
            response.ok_or_else(|| ConsulError::invalid("the body is no DNS query"))
        })?;
        let mut response: Response<Bytes> =
            text(StatusCode::OK, "application/dns-message", response.bytes);
        response.headers_mut().insert(DNS_HEADER, HeaderValue::from_static("1"));
        Ok(response)
    }
}
