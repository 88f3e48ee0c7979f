//! The service registry's DNS server.
