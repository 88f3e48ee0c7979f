//! Mounts Consul's API on the HTTP port of a node.

use std::sync::Arc;

use bytes::Bytes;
use quorate_admin::endpoints::Mounts;
use quorate_registry::layout::Section;

use crate::service::Service;

impl Service {
    /// Adds the API's routes, its metrics before those of other APIs, and its view in the console.
    pub fn mount(self, mounts: &mut Mounts) {
        let service = Arc::new(self);
        mounts.apis.push(service.clone());
        mounts.metrics.insert(0, service.clone());
        mounts.views.push(service);
    }
}

/// The key that exists once any member has served the registry.
pub fn registry_marker() -> Bytes {
    Section::Used.key("")
}
