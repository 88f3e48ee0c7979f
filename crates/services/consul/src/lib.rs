//! The service registry's HTTP API, as Consul has it.
