//! The calls about policies, roles and tokens.

use http::Method;
use quorate_kv::auth::policy::{Identity, Policy, Token};
use quorate_kv::auth::roles::ConsulRole;

use super::fields::{Fields, malformed};
use super::params::Params;
use super::{Request, limited, name, not_allowed, rules, split, uuid};
use crate::acl::time;
use crate::call::{AclQuery, AclWrite, Call, Query, RoleRequest, TokenRequest};
use crate::failure::ConsulError;

/// The most policies of a token, and the most identities of each kind. Each request looks at all of them.
const LINKS_MAX: usize = 256;
/// The beginning of the ids of built-in records.
const RESERVED_IDS: &str = "00000000-0000-0000-0000-0000000000";

pub(super) fn call(
    request: Request<'_>,
    path: &str,
    params: &Params,
) -> Result<Option<Call>, ConsulError> {
    let (kind, rest) = split(limited(path)?);
    let (id, last) = split(rest);
    let (method, id) = (request.method, id.to_ascii_lowercase());
    let read = |query| -> Result<Option<Call>, ConsulError> {
        if method != Method::GET {
            return Err(not_allowed(method, "GET"));
        }
        Ok(Some(Call::AclRead(query, params.options(&Query::Nodes)?)))
    };
    let filter = |name| -> Result<String, ConsulError> {
        Ok(limited(params.get(name).unwrap_or_default())?.into())
    };
    let write = match (kind, id.as_str(), last) {
        ("tokens", "", "") => return read(AclQuery::Tokens(filter("policy")?, filter("role")?)),
        ("roles", "", "") => return read(AclQuery::Roles(filter("policy")?)),
        ("role", "name", _) => return read(AclQuery::RoleNamed(name(last, "role name")?)),
        ("policies", "", "") => return read(AclQuery::Policies),
        ("token", "self", "") => return read(AclQuery::OwnToken),
        ("policy", "name", _) => return read(AclQuery::PolicyNamed(name(last, "policy name")?)),
        ("bootstrap", "", "") => {
            let mut fields = body(request)?;
            let secret = fields.take("BootstrapSecret")?;
            fields.finish()?;
            AclWrite::Bootstrap(with_new_ids(
                request,
                TokenRequest { secret, ..TokenRequest::default() },
            )?)
        }
        ("token", "", "") => AclWrite::CreateToken(with_new_ids(request, token(request)?)?),
        ("token", _, "clone") => {
            let token =
                Token { description: token(request)?.token.description, ..Token::default() };
            AclWrite::CloneToken(
                id,
                with_new_ids(request, TokenRequest { token, ..TokenRequest::default() })?,
            )
        }
        ("token", _, "") if method == Method::GET => return read(AclQuery::Token(id)),
        ("token", _, "") if method == Method::DELETE => AclWrite::DeleteToken(id),
        ("token", _, "") => {
            let mut update = token(request)?;
            update.token.accessor = same_id(id, &update.token.accessor)?;
            AclWrite::UpdateToken(update)
        }
        ("policy", "", "") => AclWrite::CreatePolicy(policy(request, uuid((request.random)()?))?),
        ("policy", _, "") if method == Method::GET => return read(AclQuery::Policy(id)),
        ("policy", _, "") if method == Method::DELETE => AclWrite::DeletePolicy(id),
        ("policy", _, "") => AclWrite::UpdatePolicy(policy(request, id)?),
        ("role", "", "") => AclWrite::CreateRole(role(request, uuid((request.random)()?))?),
        ("role", _, "") if method == Method::GET => return read(AclQuery::Role(id)),
        ("role", _, "") if method == Method::DELETE => AclWrite::DeleteRole(id),
        ("role", _, "") => AclWrite::UpdateRole(role(request, id)?),
        _ => return Ok(None),
    };
    Ok(Some(Call::AclWrite(Box::new(write))))
}

/// Drops the fields that the server sets. Clients send them back with an update.
fn body(request: Request<'_>) -> Result<Fields, ConsulError> {
    let mut fields = Fields::of_body(request.put_body()?)?;
    for name in ["CreateIndex", "ModifyIndex", "CreateTime", "Hash"] {
        fields.remove(name);
    }
    Ok(fields)
}

fn policy(request: Request<'_>, id: String) -> Result<Policy, ConsulError> {
    let mut fields = body(request)?;
    let text: String = fields.take("Rules")?;
    let policy = Policy {
        id: same_id(id, &fields.take::<String>("ID")?)?,
        name: plain_name(&mut fields, "Name")?,
        description: fields.take("Description")?,
        rules: rules::parse(&text)?,
        text,
        datacenters: datacenters(&mut fields)?,
        ..Policy::default()
    };
    fields.finish()?;
    Ok(policy)
}

fn token(request: Request<'_>) -> Result<TokenRequest, ConsulError> {
    let mut fields = body(request)?;
    let mut token = Token {
        accessor: fields.take::<String>("AccessorID")?.to_ascii_lowercase(),
        description: fields.take("Description")?,
        is_local: fields.take("Local")?,
        service_identities: service_identities(&mut fields)?,
        node_identities: node_identities(&mut fields)?,
        ..Token::default()
    };
    let (policies, roles) = (named(&mut fields, "Policies")?, named(&mut fields, "Roles")?);
    let (secret, ttl_ms) = (fields.take("SecretID")?, fields.milliseconds("ExpirationTTL")?);
    // Go writes the year 1 for a time that is not set.
    if let Some(end) =
        fields.optional::<String>("ExpirationTime")?.filter(|it| !it.starts_with("0001-"))
    {
        let why = "ExpirationTime: write a time like 2030-01-31T12:00:00Z, and no ExpirationTTL";
        token.expires_at_ms =
            Some(time::parse(&end).filter(|_| ttl_ms == 0).ok_or_else(|| malformed(why))?);
    }
    fields.finish()?;
    Ok(TokenRequest { token, secret, policies, roles, ttl_ms })
}

fn role(request: Request<'_>, id: String) -> Result<RoleRequest, ConsulError> {
    let mut fields = body(request)?;
    let role = ConsulRole {
        id: same_id(id, &fields.take::<String>("ID")?)?,
        description: fields.take("Description")?,
        service_identities: service_identities(&mut fields)?,
        node_identities: node_identities(&mut fields)?,
        ..ConsulRole::default()
    };
    let (name, policies) = (plain_name(&mut fields, "Name")?, named(&mut fields, "Policies")?);
    fields.finish()?;
    Ok(RoleRequest { name, role, policies })
}

/// The id and the name in each link to a policy or a role.
fn named(fields: &mut Fields, field: &str) -> Result<Vec<(String, String)>, ConsulError> {
    let mut all = Vec::new();
    for mut link in links(fields, field)? {
        all.push((link.take("ID")?, link.take("Name")?));
        link.finish()?;
    }
    Ok(all)
}

fn service_identities(fields: &mut Fields) -> Result<Vec<Identity>, ConsulError> {
    let mut all = Vec::new();
    for mut link in links(fields, "ServiceIdentities")? {
        let name = plain_name(&mut link, "ServiceName")?;
        all.push(Identity { name, datacenters: datacenters(&mut link)? });
        link.finish()?;
    }
    Ok(all)
}

fn node_identities(fields: &mut Fields) -> Result<Vec<Identity>, ConsulError> {
    let mut all = Vec::new();
    for mut link in links(fields, "NodeIdentities")? {
        let datacenters = vec![plain_name(&mut link, "Datacenter")?];
        all.push(Identity { name: plain_name(&mut link, "NodeName")?, datacenters });
        link.finish()?;
    }
    Ok(all)
}

/// Checks the ids that the client has chosen, and draws the others.
fn with_new_ids(request: Request<'_>, mut new: TokenRequest) -> Result<TokenRequest, ConsulError> {
    for (id, field) in [(&mut new.token.accessor, "AccessorID"), (&mut new.secret, "SecretID")] {
        if id.is_empty() {
            *id = uuid((request.random)()?);
        } else if id.starts_with(RESERVED_IDS) || !is_uuid(id) {
            return Err(ConsulError::invalid(format!(
                "Invalid Token: {field} is no UUID, or a reserved one"
            )));
        }
    }
    Ok(new)
}

pub(crate) fn is_uuid(text: &str) -> bool {
    u128::from_str_radix(&text.replace('-', ""), 16)
        .is_ok_and(|bits| uuid(bits).eq_ignore_ascii_case(text))
}

fn same_id(id: String, in_body: &str) -> Result<String, ConsulError> {
    let is_same = in_body.is_empty() || in_body.eq_ignore_ascii_case(&id);
    is_same
        .then_some(id)
        .ok_or_else(|| ConsulError::invalid("the body has an ID that the URL does not name"))
}

fn links(fields: &mut Fields, field: &str) -> Result<Vec<Fields>, ConsulError> {
    let links = Some(fields.objects(field)?).filter(|all| all.len() <= LINKS_MAX);
    links.ok_or_else(|| {
        malformed(format_args!("{field}: a token or a role has at most {LINKS_MAX}"))
    })
}

fn datacenters(fields: &mut Fields) -> Result<Vec<String>, ConsulError> {
    let names = Some(fields.take::<Vec<String>>("Datacenters")?).filter(|all| all.len() <= 16);
    names.ok_or_else(|| malformed("Datacenters: name at most 16"))
}

fn plain_name(fields: &mut Fields, field: &str) -> Result<String, ConsulError> {
    let name: String = fields.take(field)?;
    let is_valid = (1..=128).contains(&name.len())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
    is_valid
        .then_some(name)
        .ok_or_else(|| malformed(format_args!("{field}: write 1 to 128 letters, digits, _ and -")))
}
