//! The calls about prepared queries.

use http::Method;
use quorate_frontend::duration;
use quorate_registry::queries::PreparedQuery;
use quorate_registry::write::Write;

use super::acl::is_uuid;
use super::fields::Fields;
use super::params::Params;
use super::{Request, catalog, limited, name, not_allowed, uuid};
use crate::call::{Call, Execution, Lookup, Query};
use crate::caller::hash_secret;
use crate::failure::ConsulError;

pub(super) fn call(request: Request<'_>, path: &str, params: &Params) -> Result<Call, ConsulError> {
    let (query, verb) = limited(path)?.rsplit_once('/').unwrap_or((path, ""));
    let lookup = match verb {
        "explain" => Lookup::Explain(name(query, "query name")?),
        "execute" => Lookup::Execute(Execution {
            name: name(query, "query name")?,
            instances_max: params
                .number("limit")?
                .filter(|limit| *limit > 0)
                .map_or(usize::MAX, |limit| limit as usize),
            near: limited(params.get("near").unwrap_or_default())?.into(),
            agent: request.node.into(),
            caller: request.caller,
        }),
        _ => return manage(request, path.to_ascii_lowercase(), params),
    };
    if request.method != Method::GET {
        return Err(not_allowed(request.method, "GET"));
    }
    Ok(Call::Lookup(lookup, params.options(&Query::AllPrepared)?))
}

fn manage(request: Request<'_>, id: String, params: &Params) -> Result<Call, ConsulError> {
    let set = |id: String, is_new: bool| {
        definition(request.body).map(|query| Call::Write(Write::SetQuery { id, query, is_new }))
    };
    match *request.method {
        Method::GET if id.is_empty() => params.read(Query::AllPrepared),
        Method::POST if id.is_empty() => set(uuid((request.random)()?), true),
        _ if id.is_empty() => Err(not_allowed(request.method, "GET or POST")),
        Method::GET => params.read(Query::Prepared(id)),
        Method::PUT => set(id, false),
        Method::DELETE => Ok(Call::Write(Write::DeleteQuery(id))),
        _ => Err(not_allowed(request.method, "GET, PUT or DELETE")),
    }
}

fn definition(body: &[u8]) -> Result<Box<PreparedQuery>, ConsulError> {
    let mut fields = Fields::of_body(body)?;
    // Clients send back a record that they have read.
    fields.ignore(&["ID", "CreateIndex", "ModifyIndex"]);
    let (mut template, mut dns) = (fields.object("Template")?, fields.object("DNS")?);
    let mut service = fields.object("Service")?;
    let mut failover = service.object("Failover")?;
    let query = PreparedQuery {
        name: fields.take("Name")?,
        session: fields.take::<String>("Session")?.to_ascii_lowercase(),
        token_hash: match fields.take::<String>("Token")?.as_str() {
            "" => Vec::new(),
            secret if is_uuid(secret) => hash_secret(secret).to_vec(),
            // A fast hash would not protect a password.
            _ => {
                return Err(invalid(
                    "Token: write the SecretID of a token, or leave the field out",
                ));
            }
        },
        is_template: match template.take::<String>("Type")?.as_str() {
            "" => false,
            "name_prefix_match" => true,
            _ => return Err(invalid("the Type of a template is name_prefix_match")),
        },
        pattern: template.take("Regexp")?,
        drops_empty_tags: template.take("RemoveEmptyTags")?,
        service: name(&service.take::<String>("Service")?, "service name")?,
        tags: service.take("Tags")?,
        needs_passing: service.take("OnlyPassing")?,
        ignored_checks: service.take("IgnoreCheckIDs")?,
        node_meta: catalog::meta(service.take("NodeMeta")?, "Node")?,
        service_meta: catalog::meta(service.take("ServiceMeta")?, "Service")?,
        near: service.take("Near")?,
        nearest_datacenters: failover.take("NearestN")?,
        dns_ttl: dns.take("TTL")?,
    };
    for part in [fields, template, dns, service, failover] {
        part.finish()?;
    }
    if is_uuid(&query.name) {
        return Err(invalid("a Name must not look like an ID"));
    }
    if !query.dns_ttl.is_empty() && duration::parse(&query.dns_ttl).is_none() {
        return Err(invalid("TTL: write a time like 10s"));
    }
    query.validate().map_err(|why| invalid(&why))?;
    Ok(Box::new(query))
}

fn invalid(why: &str) -> ConsulError {
    ConsulError::invalid(format!("Invalid prepared query: {why}"))
}
