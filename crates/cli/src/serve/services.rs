//! The flags of `serve` for the service registry's DNS and probes.

use clap::Args;

#[derive(Debug, Args)]
pub(super) struct ServicesFlags {
    /// With --consul, where to answer DNS queries for services, over UDP and TCP; Consul's port is 8600
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', env = "QUORATE_LISTEN_DNS")]
    pub(super) listen_dns: Vec<String>,

    /// With --consul, the networks that HTTP and TCP checks may connect to, as in 10.0.1.0/24; none refuses such checks
    #[arg(long, value_name = "CIDRS", value_delimiter = ',', env = "QUORATE_PROBE_NETWORKS")]
    pub(super) probe_networks: Vec<String>,
}
