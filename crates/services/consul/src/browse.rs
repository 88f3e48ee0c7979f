//! The services, instances and hosts for the console, page by page. A call needs the permissions of a query of the catalog.
//!
//! Like a stale query, it reads this node's view, so it needs no majority.

use quorate_admin::console::{self, Answering, DataView, PAGE_ITEMS, Refusal, ViewRequest};
use quorate_frontend::origin::ClientOrigin;
use quorate_kv::auth::Access;
use quorate_registry::nodes;
use quorate_registry::records::Instance;
use quorate_registry::rights::Rights;
use quorate_registry::view::{Stored, View};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::call::Query;
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::permissions;
use crate::service::Service;

/// Of how many instances of a service the list counts the health.
const COUNTED_MAX: usize = 1000;

/// How many instances and checks of a host are listed.
const ON_HOST_MAX: usize = 20;

/// Without a service it lists the services, and with one its instances. `from` is the first name or id.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ListRequest {
    service: Option<String>,
    from: String,
    /// Lists the hosts instead of the services.
    hosts: bool,
}

impl DataView for Service {
    fn name(&self) -> &'static str {
        "services"
    }

    fn needs_leader(&self) -> bool {
        false
    }

    fn answer(&self, request: ViewRequest) -> Answering<'_> {
        Box::pin(async move {
            if request.call != "list" {
                return Err(Refusal::UnknownCall);
            }
            let ListRequest { service, from, hosts } = console::parse(&request.body)?;
            self.agent.loaded().await.map_err(|error| Refusal::Unavailable(error.to_string()))?;
            let caller = Caller::of_user(request.user.clone());
            let listed = self.agent.read(|view| {
                // The users are at least as new as the view, so the list has nothing that was written after a revocation.
                let rights = caller.rights(&self.agent)?;
                permissions::authorize_read(&rights, view, &Query::Services)?;
                let filter = (!permissions::sees_all(&rights, &Query::Services)).then_some(&rights);
                Ok::<_, ConsulError>(match &service {
                    None if hosts => host_list(view, &from, &rights),
                    None => services(view, &from, filter),
                    Some(service) => instances(view, service, &from, filter),
                })
            });
            let mut items = listed.map_err(|failure| {
                let origin = ClientOrigin::new(request.caller, request.credential.clone());
                failure.log_if_denied(&caller.name(), &origin, "services");
                Refusal::Denied(failure.text)
            })?;
            let next = items.get(PAGE_ITEMS).map(|item| item["name"].clone());
            items.truncate(PAGE_ITEMS);
            for item in items.iter_mut().filter(|_| service.is_some()) {
                let name = nodes::printable(item["name"].as_str().unwrap_or_default()).to_owned();
                item["name"] = name.into();
            }
            let is_stale = self.agent.leadership().borrow().leader.is_none();
            Ok(json!({ "items": items, "next": next, "is_stale": is_stale }))
        })
    }
}

fn is_shown(instance: &Stored<Instance>, filter: Option<&Rights>) -> bool {
    filter.is_none_or(|rights| {
        rights.may_instance(Access::Read, &instance.id, Some(&instance.service))
    })
}

fn services(view: &View, from: &str, filter: Option<&Rights>) -> Vec<Value> {
    let service = |(name, instances): (&str, usize)| {
        let shown = || view.instances_from(name, "").filter(|it| is_shown(it, filter));
        let instances = if filter.is_some() { shown().count() } else { instances };
        let mut counts = [0; 3];
        for instance in shown().take(COUNTED_MAX) {
            counts[view.status_of(&instance.id) as usize] += 1;
        }
        let [passing, warning, critical] = counts;
        json!({ "name": name, "instances": instances, "passing": passing, "warning": warning, "critical": critical })
    };
    view.services_from(from)
        .map(service)
        .filter(|it| it["instances"] != 0)
        .take(PAGE_ITEMS + 1)
        .collect()
}

fn host_list(view: &View, from: &str, rights: &Rights) -> Vec<Value> {
    let shown = view.nodes().filter(|it| *it.id >= *from && rights.may_node(Access::Read, &it.id));
    let hosts = shown.take(PAGE_ITEMS + 1).map(|host| {
        let instances = || view.instances_on(&host.id).filter(|it| is_shown(it, Some(rights)));
        let services = instances()
            .take(ON_HOST_MAX)
            .map(|it| json!([it.service, view.status_of(&it.id).word()]));
        let owner = nodes::id(&host.id, "");
        let checks = view.checks_of(&owner).filter(|it| rights.sees_check(&it.id, &it.record));
        let checks: Value = checks
            .take(ON_HOST_MAX)
            .map(|it| json!([it.record.name, it.record.status().word()]))
            .collect();
        json!({
            "name": &*host.id,
            "address": host.record.address,
            "is_agent_alive": view.agent_check(&host.id).map(|_| view.lease_of(&host.id).is_some()),
            "instances": instances().count(),
            "services": Value::Array(services.collect()),
            "checks": checks,
        })
    });
    hosts.collect()
}

/// A check's definition is left out, as in the API: the headers of a probe may hold secrets.
fn instances(view: &View, service: &str, from: &str, filter: Option<&Rights>) -> Vec<Value> {
    let shown = view.instances_from(service, from).filter(|it| is_shown(it, filter));
    let instances = shown.take(PAGE_ITEMS + 1).map(|instance| {
        let checks = view.checks_of(&instance.id).chain(view.checks_of(nodes::owner_id(&instance.id))).map(|check| {
            let record = &check.record;
            json!({ "name": record.name, "status": record.status().word(), "output": record.output })
        });
        json!({
            "name": &*instance.id,
            "address": view.address_of(instance),
            "port": instance.record.port,
            "tags": instance.record.tags,
            "status": view.status_of(&instance.id).word(),
            "checks": Vec::from_iter(checks),
        })
    });
    instances.collect()
}
