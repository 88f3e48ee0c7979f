//! The service registry's HTTP and TCP health checks.
