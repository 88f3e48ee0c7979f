//! DescribeAcls, CreateAcls and DeleteAcls. A change is answered once every node goes by it.

use quorate_core::{SortedMap, SortedSet, StableSort};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AclCreation, AclCreationResult, AclDescription, CreateAclsRequest, CreateAclsResponse,
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use quorate_kv::auth::acl::{AccessChange, Acl, AclList, CLUSTER_NAME, Effect, Pattern, WILDCARD};
use quorate_kv::store::AuthTable;
use tokio::task::yield_now;

use super::{Operation, Resource, TIMEOUT_MS};
use crate::audit::Entry;
use crate::context::{Context, deadline};
use crate::errors::{Close, Refused, code_of};
use crate::topics::attempt;

/// As how many items of a request a filter counts. Each is compared with all ACLs.
pub(crate) const FILTER_WEIGHT: usize = 32;
/// The most ACLs in one entry of root's log.
const BATCH_MAX: usize = 512;
/// About what an ACL in a response takes of memory beside its texts.
const ACL_BYTES: usize = 256;

/// The client id with which a program says that it knows that its ACLs are not enforced yet.
const PREPARING_CLIENT_ID: &str = "store-unenforced-acls";
const NOT_ENFORCED: &str = "ACLs are not enforced, so every client may do everything. Start the nodes with authorizer.class.name, \
    or run `quorate auth enable`. To store ACLs for later, use `quorate acl add`, or set client.id=store-unenforced-acls";
/// The message beside the error code NONE.
const ONLY_STORED: &str = "the ACLs are stored, but have no effect yet: every client may do everything. Run `quorate user add root \
    && quorate auth enable`, or start the nodes with authorizer.class.name";

/// Kafka's numbers for any value of a field, and for all patterns that match a name.
const ANY: i8 = 1;
const MATCH: i8 = 2;

#[derive(Clone, Copy)]
enum Change {
    Create,
    Delete,
}

pub(crate) async fn describe(
    cx: &Context,
    request: DescribeAclsRequest,
) -> Result<DescribeAclsResponse, Close> {
    let filter = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let table = match cx.check(Operation::Describe, Resource::Cluster) {
        Ok(()) => cx.newest_users().await,
        Err(code) => Err(code.into()),
    };
    let found = table.as_ref().map_err(Refused::clone).and_then(|it| matching(it, &filter));
    let (error_code, error_message) = cx.report(found.as_ref().err().cloned());
    let found = found.unwrap_or_default();
    let are_idle = !found.is_empty() && table.as_ref().is_ok_and(|it| !enforces(cx, it));
    let error_message = error_message.or(are_idle.then(|| ONLY_STORED.into()));
    reserve(cx, &mut 0, &found)?;
    let mut by_resource = SortedMap::<_, Vec<_>>::new();
    for acl in found {
        let resource = (acl.resource_type as i8, &acl.name, acl.pattern as i8);
        by_resource.entry(resource).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation as i8,
            permission_type: acl.effect as i8,
        });
    }
    let resources = by_resource.into_iter().map(|((resource_type, name, pattern_type), acls)| {
        DescribeAclsResource { resource_type, resource_name: name.clone(), pattern_type, acls }
    });
    let resources = resources.collect();
    Ok(DescribeAclsResponse { error_code, error_message, resources, ..Default::default() })
}

pub(crate) async fn create(cx: &Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let permission = Change::Create.check(cx);
    // This node's copy may lack another member's authorizer.
    let is_enforced = enforces(cx, &cx.session.service.table.current())
        || cx.newest_users().await.is_ok_and(|it| enforces(cx, &it));
    let checked = |acl: Acl| {
        permission.clone()?;
        if !is_enforced && !may_prepare(cx, &acl) {
            return Err(Refused::new(ErrorCode::SECURITY_DISABLED, NOT_ENFORCED));
        }
        acl.fault().map_or(Ok(acl), |why| Err(Refused::new(ErrorCode::INVALID_REQUEST, why)))
    };
    let acls: Vec<_> = request.creations.into_iter().map(acl_of).map(checked).collect();
    let failures = Change::Create.make(cx, acls.iter().flatten().collect()).await;
    let results = acls.iter().map(|acl| {
        let refused = acl.as_ref().map_or_else(Some, |acl| failures.get(acl));
        let (error_code, error_message) = cx.report(refused.cloned());
        let remark = (!is_enforced && refused.is_none()).then(|| ONLY_STORED.into());
        AclCreationResult { error_code, error_message: error_message.or(remark) }
    });
    CreateAclsResponse { results: results.collect(), ..Default::default() }
}

/// Whether a client may store an ACL that is not enforced yet.
///
/// Most clients drop the message of a successful reply. So a client must show that it expects no effect yet, as Quorate's
/// commands and [`PREPARING_CLIENT_ID`] do. A client with a certificate or a Redis password belongs to a cluster that is being
/// prepared for logins. It may store an allowance, which is true already. A denial would be false.
fn may_prepare(cx: &Context, acl: &Acl) -> bool {
    let session = &cx.session;
    let has_certificate = session.admission.identity().is_some();
    let is_known = has_certificate || session.redis_login.get().is_some();
    cx.config().is_waiting
        || cx.is_own_command()
        || cx.client_id == PREPARING_CLIENT_ID
        || (is_known && acl.effect() == Effect::Allow)
}

fn enforces(cx: &Context, table: &AuthTable) -> bool {
    table.is_enabled() || cx.session.service.authorizer(table).is_some()
}

pub(crate) async fn delete(
    cx: &Context,
    request: DeleteAclsRequest,
) -> Result<DeleteAclsResponse, Close> {
    let table = match Change::Delete.check(cx) {
        Ok(()) => cx.newest_users().await,
        Err(refused) => Err(refused),
    };
    let (mut found, mut bytes) = (Vec::new(), 0);
    for filter in &request.filters {
        let acls = table.as_ref().map_err(Refused::clone).and_then(|it| matching(it, filter));
        reserve(cx, &mut bytes, acls.as_deref().unwrap_or_default())?;
        found.push(acls);
        yield_now().await;
    }
    let acls: SortedSet<_> = found.iter().flatten().flatten().copied().collect();
    // Another attempt may have deleted them, and timed out before all nodes knew.
    let repeated =
        if acls.is_empty() && table.is_ok() { cx.await_all_nodes().await } else { Ok(()) };
    let failures = Change::Delete.make(cx, acls).await;
    let mut response = DeleteAclsResponse::default();
    for acls in found {
        let acls = repeated.clone().and(acls);
        let (error_code, error_message) = cx.report(acls.as_ref().err().cloned());
        let deleted = |acl: &Acl| deleted(acl, cx.report(failures.get(acl).cloned()));
        let matching_acls = acls.unwrap_or_default().into_iter().map(deleted).collect();
        let result = DeleteAclsFilterResult { error_code, error_message, matching_acls };
        response.filter_results.push(result);
    }
    Ok(response)
}

impl Change {
    fn method(self) -> &'static str {
        match self {
            Change::Create => "CreateAcls",
            Change::Delete => "DeleteAcls",
        }
    }

    /// Checks the connection's permission. A refused request is one line of the audit log.
    fn check(self, cx: &Context) -> Result<(), Refused> {
        let permission = cx.check(Operation::Alter, Resource::Cluster);
        Ok(permission.inspect_err(|code| cx.audit(self.method(), CLUSTER_NAME).finish(*code))?)
    }

    /// Creates or deletes ACLs, and returns those for which that failed. It ends at the first batch that fails.
    async fn make<'a>(self, cx: &Context, acls: SortedSet<&'a Acl>) -> SortedMap<&'a Acl, Refused> {
        let mut acls = Vec::from_iter(acls);
        // So no client has more access between two batches than before the request or after it.
        acls.stable_sort_by_key(|acl| {
            (acl.effect() == Effect::Allow) == matches!(self, Change::Create)
        });
        let (node, deadline) = (cx.node_of_user(), deadline(TIMEOUT_MS));
        let (mut failures, mut outcome) = (SortedMap::new(), Ok(0));
        for batch in acls.chunks(BATCH_MAX) {
            let entries: Vec<Entry> = batch.iter().map(|acl| self.audit(cx, acl)).collect();
            let list = AclList { acls: batch.iter().copied().cloned().collect() };
            let change = match self {
                Change::Create => AccessChange::CreateAcls(list),
                Change::Delete => AccessChange::DeleteAcls(list),
            };
            if outcome.is_ok() {
                outcome = attempt(cx, None, deadline, cx.change_users(&node, change)).await;
            }
            entries.into_iter().for_each(|entry| entry.finish(code_of(&outcome)));
            if let Err(refused) = &outcome {
                failures.extend(batch.iter().map(|acl| (*acl, refused.clone())));
            }
        }
        if failures.len() < acls.len()
            && let Err(refused) = cx.await_all_nodes().await
        {
            failures.extend(acls.iter().map(|acl| (*acl, refused.clone())));
        }
        failures
    }

    fn audit(self, cx: &Context, acl: &Acl) -> Entry {
        let rule = format!("{:?}:{:?}", acl.effect(), acl.operation());
        let resource = format!("{:?}:{:?}:{}", acl.resource_type(), acl.pattern(), acl.name);
        cx.session.audit(self.method(), &[&acl.principal, &acl.host, &rule, &resource])
    }
}

/// The ACLs that match a filter.
fn matching<'a>(table: &'a AuthTable, filter: &DeleteAclsFilter) -> Result<Vec<&'a Acl>, Refused> {
    let DeleteAclsFilter {
        resource_type_filter: resource_type, pattern_type_filter: pattern, ..
    } = *filter;
    if [resource_type, pattern, filter.operation, filter.permission_type].iter().any(|it| *it < ANY)
    {
        return Err(Refused::new(ErrorCode::INVALID_REQUEST, "a field of the filter is UNKNOWN"));
    }
    let number = |wanted: i8, has: i32| wanted == ANY || i32::from(wanted) == has;
    let text = |wanted: &Option<String>, has: &String| wanted.as_ref().is_none_or(|it| it == has);
    let names = |acl: &Acl| match (pattern, &filter.resource_name_filter, acl.pattern()) {
        (MATCH, None, _) => true,
        (MATCH, Some(name), Pattern::Literal) => acl.name == *name || acl.name == WILDCARD,
        (MATCH, Some(name), Pattern::Prefixed) => name.starts_with(&acl.name),
        (_, name, _) => number(pattern, acl.pattern) && text(name, &acl.name),
    };
    let matches = |acl: &&Acl| {
        number(resource_type, acl.resource_type)
            && number(filter.operation, acl.operation)
            && number(filter.permission_type, acl.effect)
            && text(&filter.principal_filter, &acl.principal)
            && text(&filter.host_filter, &acl.host)
            && names(acl)
    };
    Ok(table.acls().iter().filter(matches).collect())
}

/// Reserves memory for more ACLs in a response that has `bytes`.
fn reserve(cx: &Context, bytes: &mut usize, acls: &[&Acl]) -> Result<(), Close> {
    *bytes += acls.iter().map(|it| ACL_BYTES + it.name.len() + it.principal.len()).sum::<usize>();
    Ok(cx.reserve(*bytes)?)
}

fn acl_of(creation: AclCreation) -> Acl {
    Acl {
        resource_type: creation.resource_type.into(),
        pattern: creation.resource_pattern_type.into(),
        name: creation.resource_name,
        principal: creation.principal,
        host: creation.host,
        operation: creation.operation.into(),
        effect: creation.permission_type.into(),
    }
}

fn deleted(
    acl: &Acl,
    (error_code, error_message): (ErrorCode, Option<String>),
) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code,
        error_message,
        resource_type: acl.resource_type as i8,
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern as i8,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation as i8,
        permission_type: acl.effect as i8,
    }
}
