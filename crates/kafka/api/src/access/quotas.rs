//! DescribeClientQuotas and AlterClientQuotas. They know only the quotas on topics, because an ACL gives no say over other APIs.

use quorate_access::level::await_level;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, QuotaAlteration, QuotaAlterationResult, QuotaEntity, QuotaEntry,
    QuotaOperation, QuotaValue,
};
use quorate_kv::auth::acl::{AccessChange, CLUSTER_NAME};
use quorate_kv::auth::quota::{
    DEFAULT_LABEL, LEVEL, Quota, QuotaChange, QuotaKey, QuotaKind, QuotaRates,
};

use super::{Operation, Resource, TIMEOUT_MS, refusal};
use crate::audit::Entry;
use crate::context::{Context, deadline};
use crate::errors::{Refused, code_of};
use crate::topics::attempt;

const METHOD: &str = "AlterClientQuotas";
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
const KINDS: [QuotaKind; 2] = [QuotaKind::ProducedBytes, QuotaKind::FetchedBytes];
/// Kafka's key for [`QuotaKind::RequestMicros`], in percent of one thread.
const PERCENTAGE: &str = "request_percentage";
const MICROS_PER_PERCENT: f64 = 10_000.0;

/// Kafka's numbers for how a filter matches a name.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

pub(crate) async fn describe(
    cx: &Context,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let found = async {
        cx.check(Operation::DescribeConfigs, Resource::Cluster)?;
        check_filter(&request)?;
        Ok::<_, Refused>(matching(cx.newest_users().await?.quotas(), &request))
    };
    let found = found.await;
    let (error_code, error_message) = cx.report(found.as_ref().err().cloned());
    DescribeClientQuotasResponse {
        error_code,
        error_message,
        entries: found.ok(),
        ..Default::default()
    }
}

/// The changes of each entity happen together, or not at all.
pub(crate) async fn alter(
    cx: &Context,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let permission = cx.check(Operation::AlterConfigs, Resource::Cluster);
    let permission = permission.inspect_err(|code| cx.audit(METHOD, CLUSTER_NAME).finish(*code));
    let (node, deadline) = (cx.node_of_user(), deadline(TIMEOUT_MS));
    let mut response = AlterClientQuotasResponse::default();
    for alteration in request.entries {
        let outcome = match permission.map_err(Refused::from).and_then(|()| quotas_of(&alteration))
        {
            Ok(quotas) if !request.validate_only && !quotas.is_empty() => {
                let entry = audit(cx, &alteration.entity, &quotas);
                let change = async {
                    // Root refuses the change if the level has not come.
                    await_level(&node, LEVEL).await.map_err(refusal)?;
                    cx.change_users(&node, AccessChange::Quotas(QuotaChange { quotas })).await
                };
                let outcome = attempt(cx, None, deadline, change).await;
                entry.finish(code_of(&outcome));
                outcome.map(drop)
            }
            checked => checked.map(drop),
        };
        let (error_code, error_message) = cx.report(outcome.err());
        response.entries.push(QuotaAlterationResult {
            error_code,
            error_message,
            entity: alteration.entity,
        });
    }
    response
}

fn audit(cx: &Context, entity: &[QuotaEntity], quotas: &[Quota]) -> Entry {
    let names = entity.iter().map(|it| {
        format!("{}:{}", it.entity_type, it.entity_name.as_deref().unwrap_or(DEFAULT_LABEL))
    });
    let rates = quotas.iter().map(|it| format!("{}:{}", it.key.kind().name(), it.per_second));
    let parts = Vec::from_iter(names.chain(rates));
    cx.session.audit(METHOD, &Vec::from_iter(parts.iter().map(String::as_str)))
}

fn check_filter(
    DescribeClientQuotasRequest { components, .. }: &DescribeClientQuotasRequest,
) -> Result<(), Refused> {
    for (place, it) in components.iter().enumerate() {
        if it.entity_type.is_empty()
            || components[..place].iter().any(|other| other.entity_type == it.entity_type)
        {
            return Err(invalid("an entity type of the filter is empty or repeated"));
        } else if ![USER, CLIENT_ID, IP].contains(&it.entity_type.as_str()) {
            return Err(Refused::new(
                ErrorCode::UNSUPPORTED_VERSION,
                "an entity type is user, client-id or ip",
            ));
        } else if it.entity_type == IP && components.len() > 1 {
            return Err(invalid("a filter for ip has no other entity type"));
        } else if !matches!(
            (it.match_type, &it.name),
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None)
        ) {
            return Err(invalid("a match type is 0 with a name, or 1 or 2 without one"));
        }
    }
    Ok(())
}

fn matching(rates: &QuotaRates, filter: &DescribeClientQuotasRequest) -> Vec<QuotaEntry> {
    let mut entries = Vec::<QuotaEntry>::new();
    for (key, per_second) in rates.iter().filter(|(key, _)| key.kind().is_for_topics()) {
        let entity = entity_of(key);
        let has_all = filter.components.iter().all(|wanted| {
            let part = entity.iter().find(|it| it.entity_type == wanted.entity_type);
            part.is_some_and(|it| wanted.match_type == MATCH_ANY || it.entity_name == wanted.name)
        });
        if !has_all || (filter.strict && entity.len() > filter.components.len()) {
            continue;
        }
        let (name, rate) = match key.kind() {
            QuotaKind::RequestMicros => (PERCENTAGE, *per_second as f64 / MICROS_PER_PERCENT),
            kind => (kind.name(), *per_second as f64),
        };
        let value = QuotaValue { key: name.into(), value: rate.to_bits().cast_signed() };
        // The quotas of one entity are neighbours in the map.
        match entries.last_mut().filter(|last| last.entity == entity) {
            Some(last) => last.values.push(value),
            None => entries.push(QuotaEntry { entity, values: vec![value] }),
        }
    }
    entries
}

fn entity_of(key: &QuotaKey) -> Vec<QuotaEntity> {
    let part = |(entity_type, name): (&str, &Option<String>)| {
        let entity_name = Some(name.clone()?).filter(|name| !name.is_empty());
        Some(QuotaEntity { entity_type: entity_type.into(), entity_name })
    };
    [(USER, &key.user), (CLIENT_ID, &key.client_id)].into_iter().filter_map(part).collect()
}

fn quotas_of(QuotaAlteration { entity, ops }: &QuotaAlteration) -> Result<Vec<Quota>, Refused> {
    let mut key = QuotaKey { user: None, client_id: None, kind: QuotaKind::ProducedBytes.into() };
    for QuotaEntity { entity_type, entity_name } in entity {
        let name = match entity_type.as_str() {
            USER => &mut key.user,
            CLIENT_ID => &mut key.client_id,
            _ => return Err(invalid("only the entity types user and client-id have quotas")),
        };
        if entity_name.as_deref() == Some("")
            || name.replace(entity_name.clone().unwrap_or_default()).is_some()
        {
            return Err(invalid("an entity has an empty name or a repeated type"));
        }
    }
    if let Some(fault) = key.fault() {
        return Err(invalid(&format!("not supported: {fault}")));
    }
    let mut quotas = Vec::<Quota>::new();
    for operation in ops {
        let Some((kind, per_second)) = rate_of(operation)? else { continue };
        if quotas.iter().any(|it| it.key.kind() == kind) {
            return Err(invalid("a quota's key is repeated"));
        }
        quotas.push(Quota { key: QuotaKey { kind: kind.into(), ..key.clone() }, per_second });
    }
    Ok(quotas)
}

/// The new rate, which is 0 for a removal. None if the operation removes a quota that cannot exist here.
fn rate_of(
    QuotaOperation { key, value, remove }: &QuotaOperation,
) -> Result<Option<(QuotaKind, u64)>, Refused> {
    let rate = f64::from_bits(value.cast_unsigned());
    if key == PERCENTAGE {
        let micros = if *remove { 0 } else { (rate * MICROS_PER_PERCENT).round() as u64 };
        return match *remove || (rate.is_finite() && micros > 0) {
            true => Ok(Some((QuotaKind::RequestMicros, micros))),
            false => Err(invalid("request_percentage must be at least 0.0001")),
        };
    }
    let is_unsupported = key == "controller_mutation_rate";
    match KINDS.into_iter().find(|kind| kind.name() == key) {
        Some(kind) if *remove => Ok(Some((kind, 0))),
        Some(kind) if rate.fract() == 0.0 && (1.0..=i64::MAX as f64).contains(&rate) => {
            Ok(Some((kind, rate as u64)))
        }
        Some(_) => Err(invalid(&format!("{key} must be a whole number above 0"))),
        None if is_unsupported && *remove => Ok(None),
        None if is_unsupported => Err(invalid(&format!(
            "{key} is not supported; use `quorate user quota set USER --requests COUNT`"
        ))),
        None => Err(invalid(
            "a quota's key is producer_byte_rate, consumer_byte_rate or request_percentage",
        )),
    }
}

fn invalid(why: &str) -> Refused {
    Refused::new(ErrorCode::INVALID_REQUEST, why.to_owned())
}
