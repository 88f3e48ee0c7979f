//! The bodies that register instances and checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use prost::Message;
use quorate_agent::escaped_url;
use quorate_registry::nodes::AGENT_CHECK;
use quorate_registry::records::{Address, Check, CheckKind, Instance, Pair, Probe, Status};
use quorate_registry::write::{CHECKS_MAX, Refusal, Write};

use super::fields::{Fields, malformed};
use super::params::Params;
use super::{Request, id_on, limited, name, required_id};
use crate::failure::ConsulError;

const OUTPUT_BYTES_MAX: usize = 4096;
/// The longest definition of a check. One transaction may write all checks of an instance, and must fit into a log entry.
const CHECK_BYTES_MAX: usize = 32 << 10;
/// As in Consul. A new check is critical, so a shorter time could remove an instance that is still starting.
const DEREGISTER_AFTER_MS_MIN: u64 = 60_000;

pub(super) fn register(request: Request<'_>, replaces_checks: bool) -> Result<Write, ConsulError> {
    let mut fields = Fields::of_lenient_body(request.put_body()?)?;
    let service =
        name(&fields.take::<String>("Name")?, "service name: the body needs the field \"Name\"")?;
    let address = if request.node.is_empty() { request.caller.to_string() } else { String::new() };
    let instance = instance(&mut fields, service, address)?;
    let id = or_else(fields.take("ID")?, || instance.service.clone());
    let mut definitions = vec![fields.object("Check")?];
    definitions.extend(fields.objects("Checks")?);
    definitions.retain(|definition| !definition.is_blank());
    fields.finish()?;
    if definitions.len() > CHECKS_MAX {
        return Err(ConsulError::invalid(Refusal::TooManyChecks.to_string()));
    }
    let (is_numbered, mut checks) = (definitions.len() > 1, Vec::new());
    for (place, mut fields) in definitions.into_iter().enumerate() {
        let check_id = or_else(given_id(&mut fields)?, || match is_numbered {
            true => format!("service:{id}:{}", place + 1),
            false => format!("service:{id}"),
        });
        let name =
            or_else(fields.take("Name")?, || format!("Service '{}' check", instance.service));
        // The check belongs to the instance that it comes with.
        fields.take::<String>("ServiceID")?;
        checks.push((self::check_id(request.node, &check_id)?, check(request.node, name, fields)?));
    }
    refuse_repeated_ids(&checks)?;
    let (id, instance) = (required_id(request.node, &id, "service ID")?, Box::new(instance));
    Ok(Write::Register { id, instance, checks, replaces_checks })
}

pub(super) fn register_check(request: Request<'_>) -> Result<Write, ConsulError> {
    let mut fields = Fields::of_lenient_body(request.put_body()?)?;
    let name = name(&fields.take::<String>("Name")?, "check name")?;
    let id = check_id(request.node, &or_else(given_id(&mut fields)?, || name.clone()))?;
    let instance = id_on(request.node, &fields.take::<String>("ServiceID")?)?;
    Ok(Write::RegisterCheck(id, Box::new(Check { instance, ..check(request.node, name, fields)? })))
}

pub(super) fn update_check(id: String, body: &[u8]) -> Result<Write, ConsulError> {
    let mut fields = Fields::of_lenient_body(body)?;
    let status = status(&fields.take::<String>("Status")?)?;
    let output = output(&fields.take::<String>("Output")?);
    fields.finish()?;
    Ok(Write::UpdateCheck { id, status, output })
}

pub(super) fn maintenance(id: String, params: &Params) -> Result<Write, ConsulError> {
    if params.get("enable").is_none_or(str::is_empty) {
        return Err(ConsulError::invalid("Missing value for enable"));
    }
    let reason = output(params.get("reason").unwrap_or_default());
    let reason = or_else(reason, || "Maintenance mode is enabled, and no reason was given.".into());
    Ok(Write::Maintenance(id, params.switch("enable")?.then_some(reason)))
}

pub(super) fn status(word: &str) -> Result<Status, ConsulError> {
    let invalid = || format!("Invalid check status {word:?}: write passing, warning or critical");
    Status::of_word(word).ok_or_else(|| ConsulError::invalid(invalid()))
}

/// Cuts a long text, and says so.
pub(super) fn output(text: &str) -> String {
    match text.floor_char_boundary(OUTPUT_BYTES_MAX) {
        end if end == text.len() => text.into(),
        end => format!("{} ... (captured {end} of {} bytes)", &text[..end], text.len()),
    }
}

/// An instance without an address gets `usual_address`.
pub(super) fn instance(
    fields: &mut Fields,
    service: String,
    usual_address: String,
) -> Result<Instance, ConsulError> {
    // An empty `SidecarService` asks for a sidecar with all defaults.
    let mut connect = fields.object("Connect")?;
    if connect.remove("SidecarService").is_some() || !connect.is_blank() {
        return Err(ConsulError::unsupported("the field \"Connect\", with or without a sidecar,"));
    }
    fields.ignore(&["Locality", "Token"]);
    let address = or_else(fields.take("Address")?, || usual_address);
    if address.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
        return Err(ConsulError::invalid("Invalid service address: no client can connect to it"));
    }
    let (passing_weight, warning_weight) = match fields.optional("Weights")?.map(Fields::of) {
        None => (1, 1),
        Some(mut given) => {
            let weights: (u16, u16) = (given.take("Passing")?, given.take("Warning")?);
            given.finish()?;
            weights
        }
    };
    if passing_weight == 0 {
        return Err(ConsulError::invalid("Invalid Weights: Passing must be greater than 0"));
    }
    let mut tagged_addresses = BTreeMap::new();
    for (tag, given) in fields.take::<BTreeMap<String, _>>("TaggedAddresses")? {
        let mut given = Fields::of(given);
        let (address, port) = (given.take("Address")?, port(&mut given)?);
        given.finish()?;
        tagged_addresses.insert(tag, Address { address, port });
    }
    Ok(Instance {
        service,
        tags: fields.take("Tags")?,
        address,
        port: port(fields)?,
        meta: meta(fields.take("Meta")?, "Service")?,
        passing_weight: passing_weight.into(),
        warning_weight: warning_weight.into(),
        tagged_addresses,
        enable_tag_override: fields.take("EnableTagOverride")?,
    })
}

fn port(fields: &mut Fields) -> Result<u32, ConsulError> {
    let port = fields.take::<u16>("Port").map(u32::from);
    port.map_err(|_| malformed("Port: write a number from 0 to 65535, without quotes"))
}

/// The rules are Consul's. Clients make labels and DNS records of these names.
pub(super) fn meta(pairs: BTreeMap<String, String>, owner: &str) -> Result<Vec<Pair>, ConsulError> {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    let is_valid = |(name, value): (&String, &String)| {
        (1..=128).contains(&name.len()) && name.bytes().all(is_letter) && value.len() <= 512
    };
    if pairs.len() > 64 || !pairs.iter().all(is_valid) {
        return Err(ConsulError::invalid(format!(
            "Invalid {owner} Meta: it has at most 64 pairs, each with a key of up to 128 letters, digits, _ and -, \
             and a value of up to 512 bytes"
        )));
    }
    Ok(pairs.into_iter().map(|(name, value)| Pair { name, value }).collect())
}

/// A check without its instance.
fn check(node: &str, name: String, mut fields: Fields) -> Result<Check, ConsulError> {
    let status = given_status(&mut fields)?;
    let (notes, ttl_ms) = (fields.take("Notes")?, fields.milliseconds("TTL")?);
    let deregister_after_ms = match fields.milliseconds("DeregisterCriticalServiceAfter")? {
        0 => 0,
        given => given.max(DEREGISTER_AFTER_MS_MIN),
    };
    let probe = probe(&mut fields)?;
    // An agent registers its scripts and aliases as TTL checks with their types.
    let word = if node.is_empty() || ttl_ms == 0 { String::new() } else { fields.take("Type")? };
    let kind = CheckKind::of_word(&word).ok_or_else(|| malformed("Type: write script or alias"))?;
    fields.ignore(&["H2PingUseTLS", "OutputMaxSize", "Shell", "Token"]);
    fields.finish()?;
    let targets = [&probe.http, &probe.tcp, &probe.grpc].iter().filter(|it| !it.is_empty()).count();
    let probe = match (targets, ttl_ms, probe.interval_ms) {
        (0, 1.., 0) => None,
        (1, 0, 1..) => Some(Box::new(probe)),
        _ => {
            let why = "Invalid check: it needs either a TTL, or an Interval with one of HTTP, TCP and GRPC";
            return Err(ConsulError::invalid(why));
        }
    };
    let check = Check {
        name,
        notes,
        status: status.into(),
        ttl_ms,
        probe,
        deregister_after_ms,
        kind: kind.into(),
        ..Check::default()
    };
    bounded(check)
}

/// A check is critical unless its registration says otherwise.
pub(super) fn given_status(fields: &mut Fields) -> Result<Status, ConsulError> {
    match fields.take::<String>("Status")?.as_str() {
        "" => Ok(Status::Critical),
        word => status(word),
    }
}

pub(super) fn refuse_repeated_ids(checks: &[(String, Check)]) -> Result<(), ConsulError> {
    if checks.iter().map(|(id, _)| id).collect::<BTreeSet<_>>().len() < checks.len() {
        return Err(ConsulError::invalid("Invalid check: two checks have the same CheckID"));
    }
    Ok(())
}

pub(super) fn bounded(check: Check) -> Result<Check, ConsulError> {
    if check.encoded_len() > CHECK_BYTES_MAX { Err(too_long()) } else { Ok(check) }
}

fn too_long() -> ConsulError {
    ConsulError::invalid(format!(
        "Invalid check: its texts and headers have at most {} KiB",
        CHECK_BYTES_MAX >> 10
    ))
}

fn probe(fields: &mut Fields) -> Result<Probe, ConsulError> {
    let (mut headers, mut name_bytes) = (Vec::new(), 0);
    for (name, values) in fields.take::<BTreeMap<String, Vec<String>>>("Header")? {
        // Each value repeats the name, so the body's size does not bound theirs.
        name_bytes += name.len().saturating_mul(values.len());
        if name_bytes > CHECK_BYTES_MAX {
            return Err(too_long());
        }
        let name = limited(&name)?;
        headers.extend(values.into_iter().map(|value| Pair { name: name.into(), value }));
    }
    let http = escaped_url(move_login(fields.take("HTTP")?, &mut headers).as_bytes());
    if !fields.take::<bool>("DisableRedirects")? && !http.is_empty() {
        headers.push(Pair { name: Probe::FOLLOWS_REDIRECTS.into(), value: "true".into() });
    }
    let (tcp, grpc): (String, String) = (fields.take("TCP")?, fields.take("GRPC")?);
    let (has_tcp_tls, has_grpc_tls): (bool, bool) =
        (fields.take("TCPUseTLS")?, fields.take("GRPCUseTLS")?);
    Ok(Probe {
        uses_tls: (has_tcp_tls && !tcp.is_empty()) || (has_grpc_tls && !grpc.is_empty()),
        http,
        tcp,
        grpc,
        tls_server_name: fields.take("TLSServerName")?,
        interval_ms: fields.milliseconds("Interval")?,
        timeout_ms: fields.milliseconds("Timeout")?,
        method: fields.take("Method")?,
        headers,
        body: fields.take("Body")?,
        tls_skip_verify: fields.take("TLSSkipVerify")?,
        success_before_passing: fields.take("SuccessBeforePassing")?,
        failures_before_warning: fields.take("FailuresBeforeWarning")?,
        failures_before_critical: fields.take("FailuresBeforeCritical")?,
    })
}

/// Moves a URL's user and password into a header, because a check's output shows the URL to every reader.
fn move_login(url: String, headers: &mut Vec<Pair>) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let Some((login, _)) = authority.rsplit_once('@') else { return url };
    if !headers.iter().any(|it| it.name.eq_ignore_ascii_case("authorization")) {
        let mut pair: Vec<u8> = percent_decode_str(login).collect();
        pair.extend((!login.contains(':')).then_some(b':'));
        headers.push(Pair {
            name: "Authorization".into(),
            value: format!("Basic {}", STANDARD.encode(pair)),
        });
    }
    format!("{scheme}://{}", &rest[login.len() + 1..])
}

/// Consul's documentation has both names for the field.
fn given_id(fields: &mut Fields) -> Result<String, ConsulError> {
    let other = fields.take("CheckID")?;
    Ok(or_else(fields.take("ID")?, || other))
}

pub(super) fn check_id(node: &str, id: &str) -> Result<String, ConsulError> {
    match id {
        AGENT_CHECK => {
            Err(ConsulError::invalid(format!("Invalid check: the ID {AGENT_CHECK} is reserved")))
        }
        id => required_id(node, id, "check ID"),
    }
}

pub(super) fn or_else(text: String, default: impl FnOnce() -> String) -> String {
    if text.is_empty() { default() } else { text }
}
