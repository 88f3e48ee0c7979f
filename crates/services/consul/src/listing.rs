//! Answers `quorate service list` with the records that its user may read. It reads the store, so it needs no `--consul`.

use quorate_admin::command::{Command, CommandCall, CommandError, Executing};
use quorate_admin::keyspace::KeyspaceAdmin;
use quorate_admin::wire::{CatalogRecord, ServicesRequest, ServicesResponse};
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::policy::Resource;
use quorate_kv::auth::{Access, Principal, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KeyValue, RangeRequest, Revision};
use quorate_kv::reserved::catalog::remove_probe;
use quorate_registry::layout::{self, Section};
use quorate_registry::records::{Check, Instance, decode};
use quorate_registry::rights::Rights;
use quorate_root::error::Error;

/// About the size of one response, and of one read of the store.
const PAGE_BYTES: usize = 1 << 20;
/// The number of keys in the first read of the store, and the most in any read.
const KEYS_FIRST: usize = 16;
const KEYS_MAX: usize = 512;

#[derive(Debug)]
pub(crate) struct RegistryAdmin {
    pub(crate) datacenter: &'static str,
}

impl KeyspaceAdmin for RegistryAdmin {
    fn execute<'a>(&self, call: &'a CommandCall<'_>) -> Option<Executing<'a>> {
        if call.command != Command::ServiceList {
            return None;
        }
        Some(call.run(|it| list(call.node, self.datacenter, it)))
    }
}

/// A page ends with a record that the user may read, so the next request needs no hidden key.
async fn list(
    node: &NodeClient,
    datacenter: &'static str,
    request: ServicesRequest,
) -> Result<ServicesResponse, CommandError> {
    let root = node.on_behalf_of(Principal::new(ROOT.to_owned(), None));
    let mut page = ServicesResponse { revision: request.revision, ..ServicesResponse::default() };
    let (mut after, mut limit, mut page_bytes) = (request.after, KEYS_FIRST, 0);
    loop {
        let mut range = layout::catalog();
        if range.holds(&after) {
            range.start = [&after[..], &[0]].concat().into();
        }
        let revision = (page.revision > 0).then_some(Revision(page.revision));
        let read = RangeRequest { limit, revision, skips_count: true, ..RangeRequest::of(range) };
        let (_, found) = root.ask(read, false).await?;
        page.revision = revision.unwrap_or(found.revision).0;
        // The users are at least as new as the records, so the page has nothing that was written after a revocation.
        let rights = rights_of_user(node, datacenter).await?;
        let (is_last, mut longest) = (found.kvs.len() < limit, 1_usize);
        for mut kv in found.kvs {
            after = kv.key.clone();
            longest = longest.max(kv.value.len());
            if is_shown(&rights, &kv) {
                remove_probe(&mut kv);
                page_bytes += kv.key.len() + kv.value.len();
                page.records.push(CatalogRecord { key: kv.key, value: kv.value });
                if page_bytes >= PAGE_BYTES {
                    return Ok(ServicesResponse { has_more: true, ..page });
                }
            }
        }
        if is_last {
            return Ok(page);
        }
        limit = (PAGE_BYTES / longest).clamp(1, KEYS_MAX);
    }
}

/// Refuses a user that has no right on any service.
async fn rights_of_user(node: &NodeClient, datacenter: &str) -> Result<Rights, Error> {
    let no_user = Principal::new(String::new(), None);
    let table = node.history(None).await?.auth;
    let rights = Rights::of_user(table, node.user().unwrap_or(&no_user), datacenter);
    if rights.has_any(Resource::Service) {
        Ok(rights)
    } else {
        Err(Error::Store(StoreError::PermissionDenied))
    }
}

fn is_shown(rights: &Rights, kv: &KeyValue) -> bool {
    match Section::of(&kv.key) {
        Some((Section::Node, node)) => rights.may_node(Access::Read, node),
        Some((Section::Instance, id)) => decode::<Instance>(&kv.value)
            .is_some_and(|it| rights.may_instance(Access::Read, id, Some(&it.service))),
        Some((Section::Check, id)) => {
            decode::<Check>(&kv.value).is_some_and(|it| rights.sees_check(id, &it))
        }
        _ => false,
    }
}
