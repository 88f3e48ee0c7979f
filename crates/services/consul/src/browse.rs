//! The services and their instances for the console, page by page. A call needs the permissions of a query of the catalog.
//!
//! Like a stale query, it reads this node's view, so it needs no majority.

use quorate_admin::console::{self, Answering, DataView, PAGE_ITEMS, Refusal, ViewRequest};
use quorate_registry::topic::Topic;
use quorate_registry::view::View;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access;
use crate::service::Service;

/// Of how many instances of a service the list counts the health.
const COUNTED_MAX: usize = 1000;

/// Without a service it lists the services, and with one its instances. `from` is the first name or id.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ListRequest {
    service: Option<String>,
    from: String,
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
            let ListRequest { service, from } = console::parse(&request.body)?;
            self.agent.loaded().await.map_err(|error| Refusal::Unavailable(error.to_string()))?;
            let mut items = self.agent.read(|view| match &service {
                None => services(view, &from),
                Some(service) => instances(view, service, &from),
            });
            // The users are at least as new as the answer, so it has nothing that was written after a revocation.
            let demands = || access::of_read(&Topic::Instances);
            access::authorize(&self.table(), request.user.as_ref(), demands)
                .map_err(|failure| Refusal::Denied(failure.text))?;
            let next = items.get(PAGE_ITEMS).map(|item| item["name"].clone());
            items.truncate(PAGE_ITEMS);
            let is_stale = self.agent.leadership().borrow().leader.is_none();
            Ok(json!({ "items": items, "next": next, "is_stale": is_stale }))
        })
    }
}

fn services(view: &View, from: &str) -> Vec<Value> {
    let service = |(name, instances): (&str, usize)| {
        let mut counts = [0; 3];
        for instance in view.instances_of(name).take(COUNTED_MAX) {
            counts[view.status_of(&instance.id) as usize] += 1;
        }
        let [passing, warning, critical] = counts;
        json!({ "name": name, "instances": instances, "passing": passing, "warning": warning, "critical": critical })
    };
    view.services_from(from).take(PAGE_ITEMS + 1).map(service).collect()
}

/// A check's definition is left out, as in the API: the headers of a probe may hold secrets.
fn instances(view: &View, service: &str, from: &str) -> Vec<Value> {
    let instances = view.instances_from(service, from).take(PAGE_ITEMS + 1).map(|instance| {
        let checks = view.checks_of(&instance.id).chain(view.checks_of("")).map(|check| {
            let record = &check.record;
            json!({ "name": record.name, "status": record.status().word(), "output": record.output })
        });
        json!({
            "name": &*instance.id,
            "address": instance.record.address,
            "port": instance.record.port,
            "tags": instance.record.tags,
            "status": view.status_of(&instance.id).word(),
            "checks": Vec::from_iter(checks),
        })
    });
    instances.collect()
}
