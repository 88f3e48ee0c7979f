//! The service registry, as etcd keys and leases.
