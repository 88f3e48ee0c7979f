//! `quorate cert`: authorities, certificates for nodes and clients, and their revocation.

pub(crate) mod directory;
mod revocation;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::error::CliError;
use crate::output::CallArgs;
use crate::print;
use crate::quoting::shell_word;
use directory::{AUTHORITY_DAYS, CERTIFICATE_DAYS, CertDirectory};

/// The longest common name (RFC 5280, appendix A.1).
const NAME_BYTES_MAX: usize = 64;

/// Make, list and revoke certificates for nodes and clients
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate cert authority\n  quorate cert node n1 10.0.0.1 db1.example\n  quorate cert client shop"
)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,

    /// The directory of the authority and its certificates
    #[arg(long, global = true, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,

    /// For how many days it is valid [default: 365, and 3650 for the authority]
    #[arg(long, global = true, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=36_500))]
    days: Option<u16>,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// Make the authority for the client ports, and a second one for the peer port
    #[command(alias = "ca")]
    #[command(after_help = "Example:\n  quorate cert authority --dir certs")]
    Authority,
    /// Make a node's certificates for its client ports and its peer port
    #[command(after_help = "Example:\n  quorate cert node n1 10.0.0.1 db1.example")]
    Node {
        /// The node's name
        #[arg(value_parser = parse_name)]
        name: String,

        /// The addresses and DNS names by which clients and peers call the node
        #[arg(value_name = "HOST", required = true, value_delimiter = ',', value_parser = parse_host)]
        hosts: Vec<String>,

        /// Replace the node's certificates and keys if they exist
        #[arg(long)]
        replace: bool,
    },
    /// Make a certificate that logs a user in
    #[command(after_help = "Example:\n  quorate cert client shop --days 90")]
    Client {
        /// The user's name
        #[arg(value_parser = parse_name)]
        name: String,

        /// Replace the user's certificate and key if they exist
        #[arg(long)]
        replace: bool,
    },
    /// List the certificates that were made in --dir, with their serial numbers
    #[command(after_help = "Example:\n  quorate cert list")]
    List {
        /// Print a JSON array
        #[arg(long)]
        json: bool,
    },
    /// Make the cluster refuse certificates, and end their connections
    #[command(after_help = "`quorate cert list` has the serial number of a lost certificate.\n\n\
Example:\n  quorate cert revoke certs/client-shop.pem\n  quorate cert revoke --serial 5C0FFEE1")]
    Revoke(Box<revocation::RevokeArgs>),
    /// List the certificates that the cluster refuses
    #[command(after_help = "Example:\n  quorate cert revoked")]
    Revoked(Box<CallArgs>),
}

/// `quorate cert`
pub(crate) fn run(CertArgs { command, dir, days }: CertArgs) -> Result<(), CliError> {
    let certs = CertDirectory(dir);
    let words = |flags: Vec<String>| {
        Vec::from_iter(flags.iter().map(|flag| shell_word(flag))).join(" \\\n  ")
    };
    print(&match command {
        CertCommand::List { json } => return revocation::list_issued(&certs, json),
        CertCommand::Revoke(args) => return revocation::revoke(&certs, *args),
        CertCommand::Revoked(flags) => return revocation::list_revoked(&flags),
        CertCommand::Authority => {
            let written = certs.create_authorities(days.unwrap_or(AUTHORITY_DAYS))?;
            format!(
                "{written}Keep the two keys away from the nodes. Next: quorate cert node NAME HOST\n"
            )
        }
        CertCommand::Node { name, hosts, replace } => {
            let written =
                certs.issue_node(&name, &hosts, days.unwrap_or(CERTIFICATE_DAYS), replace)?;
            let flags = words(certs.node_flags(&name));
            format!("{written}Start the node with https:// in its URLs, and with:\n  {flags}\n")
        }
        CertCommand::Client { name, replace } => {
            let written = certs.issue_client(&name, days.unwrap_or(CERTIFICATE_DAYS), replace)?;
            format!("{written}Log in with:\n  {}\n", words(certs.client_flags(&name)))
        }
    })
}

/// A name becomes a common name, and a part of file names.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&text.len())
        && !text.contains(|c: char| c == '/' || c.is_control());
    if is_valid {
        Ok(text.into())
    } else {
        Err("write 1 to 64 bytes, without / and control characters")
    }
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim().trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    if host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return Err("no client calls this address; write one at which others reach the node");
    }
    match quorate_tls::authority::is_host(&host) {
        true => Ok(host),
        false => Err("write an IP address or a DNS name, without a scheme and a port"),
    }
}
