//! The TLS settings of one port: the flags, and the options made from them. The rules are etcd's: the scheme of a URL says
//! whether TLS is spoken there, and the file of a trusted authority is enough to demand certificates from clients.

mod flags;

use std::path::{Path, PathBuf};

use quorate_core::StableSort;
use quorate_tls::{Allowed, Authorities, CipherSuites, PairFiles, Port, Version, Versions};
use thiserror::Error;

use crate::url::HttpUrl;
pub use flags::TlsFlags;

/// Under the data directory, where certificates are kept that the node makes itself. The names are etcd's.
const SELF_SIGNED_DIR: &str = "fixtures";

/// The flags of one port. The names of the flags for peers begin with `peer-`.
#[derive(Debug)]
struct TlsSettings {
    /// `--cert-file`
    cert_file: Option<PathBuf>,
    /// `--key-file`
    key_file: Option<PathBuf>,
    /// `--peer-client-cert-file`: shown to those that this node dials.
    dialing_cert_file: Option<PathBuf>,
    /// `--peer-client-key-file`
    dialing_key_file: Option<PathBuf>,
    /// `--client-cert-auth`
    client_cert_auth: bool,
    /// `--client-cert-optional`
    is_certificate_optional: bool,
    /// `--trusted-ca-file`
    trusted_ca_file: Option<PathBuf>,
    /// `--auto-tls`
    auto_tls: bool,
    /// `--peer-cert-allowed-cn`
    allowed_common_names: Vec<String>,
    /// `--client-cert-allowed-hostname`
    allowed_hosts: Vec<String>,
    /// `--client-crl-file`
    crl_file: Option<PathBuf>,
    /// `--peer-skip-client-san-verification`
    skips_callers_hosts: bool,
}

/// TLS on one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// What it is spoken with.
    pub port: Port,
    /// How its certificate is made, if the node makes it itself.
    pub self_signed: Option<SelfSigned>,
    /// Whether a client may show no certificate, although `port` demands one.
    pub is_certificate_optional: bool,
    /// Whether a peer that calls may show a certificate that is good for any host.
    pub skips_callers_hosts: bool,
    /// Whether the common name of a client's certificate logs that user in. As in etcd, this needs `--client-cert-auth`. With
    /// `--trusted-ca-file` alone, clients need a certificate, but it does not log them in.
    pub names_users: bool,
}

/// A certificate that a node makes itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfSigned {
    /// Where it is kept.
    pub dir: PathBuf,
    /// What it is good for.
    pub hosts: Vec<String>,
    /// For how long.
    pub years: u32,
}

/// Why the TLS flags are invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TlsFault {
    /// A port that speaks TLS with nothing to show.
    #[error(
        "{url}: TLS needs a certificate; give --{prefix}cert-file and --{prefix}key-file, or --{prefix}auto-tls for one that this node makes itself"
    )]
    NoCertificate {
        /// Where it is to be spoken.
        url: HttpUrl,
        /// What the flags begin with.
        prefix: &'static str,
    },
    /// A certificate without its key, or the other way round.
    #[error("--{given} is of no use without --{missing}; give both")]
    HalfAPair {
        /// What is there.
        given: String,
        /// What is not.
        missing: String,
    },
    /// Names and serial numbers are compared only in certificates that are asked for.
    #[error(
        "--{flag} needs certificates to be demanded; give --{prefix}client-cert-auth and --{prefix}trusted-ca-file"
    )]
    NothingToCompare {
        /// The flag.
        flag: &'static str,
        /// What the other flags begin with.
        prefix: &'static str,
    },
    /// Two flags that exclude each other name the allowed peers.
    #[error("--peer-cert-allowed-cn and --peer-cert-allowed-hostname exclude each other; give one")]
    TwoLists,
    /// No version of TLS.
    #[error("--{flag} {value}: {fault}")]
    Version {
        /// The flag.
        flag: &'static str,
        /// As it was written.
        value: String,
        /// What is wrong.
        fault: String,
    },
    /// `--cipher-suites` leaves no usable cipher suite.
    #[error("--cipher-suites {value}: {fault}")]
    CipherSuites {
        /// As it was written.
        value: String,
        /// What is wrong.
        fault: String,
    },
    /// Nothing between the two.
    #[error("--tls-min-version {min} is later than --tls-max-version {max}; swap them")]
    NoVersion {
        /// The earliest.
        min: Version,
        /// The latest.
        max: Version,
    },
    /// A certificate that ends before it begins.
    #[error("--self-signed-cert-validity {0}: give 1 to 100 (years)")]
    Validity(u32),
}

/// The client port or the peer port, with its TLS flags.
#[derive(Debug)]
pub struct TlsSide {
    said: TlsSettings,
    /// What its flags begin with.
    prefix: &'static str,
    /// Where its certificate is kept under the data directory's `fixtures`.
    dir: &'static str,
    /// The flags for the allowed common names, the allowed hosts, and the revoked certificates.
    allowed_flags: [&'static str; 3],
    protocols: &'static [&'static str],
    listens_at: Vec<HttpUrl>,
}

impl TlsSide {
    /// The port for clients and metrics, which listens at these URLs.
    pub fn clients(flags: &TlsFlags, listens_at: Vec<HttpUrl>) -> Self {
        TlsSide {
            said: flags.client(),
            prefix: "",
            dir: "client",
            allowed_flags: [
                "client-cert-allowed-cn",
                "client-cert-allowed-hostname",
                "client-crl-file",
            ],
            protocols: &["h2", "http/1.1"],
            listens_at,
        }
    }

    /// The port for peers, which listens at these URLs.
    pub fn peers(flags: &TlsFlags, listens_at: Vec<HttpUrl>) -> Self {
        TlsSide {
            said: flags.peer(),
            prefix: "peer-",
            dir: "peer",
            allowed_flags: ["peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-crl-file"],
            protocols: &[],
            listens_at,
        }
    }

    /// TLS on this port, if it is spoken there or by those that this node dials from it.
    pub fn plan(
        &self,
        settings: &TlsFlags,
        data_dir: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<Option<TlsConfig>, TlsFault> {
        let (said, prefix) = (&self.said, self.prefix);
        let secure = self.listens_at.iter().find(|url| url.is_tls);
        let pair = pair(
            &said.cert_file,
            &said.key_file,
            &format!("{prefix}cert-file"),
            &format!("{prefix}key-file"),
        )?;
        let dialing_pair = pair_of_dialer(said)?;
        let demands_certificate = said.client_cert_auth || said.trusted_ca_file.is_some();
        self.check_lists(demands_certificate)?;
        if pair.is_some() && secure.is_none() {
            warnings.push(format!(
                "--{prefix}cert-file and --{prefix}key-file are given, but no listener for {} speaks TLS; write https:// in --listen-{}-urls",
                if prefix.is_empty() { "clients" } else { "peers" },
                if prefix.is_empty() { "client" } else { "peer" },
            ));
        }
        if pair.is_some() && said.auto_tls {
            warnings.push(format!(
                "--{prefix}auto-tls has no effect: the certificate in --{prefix}cert-file is used"
            ));
        }
        let self_signed = match (&pair, secure) {
            (Some(_), _) => None,
            (None, None) => return Ok(None),
            (None, Some(_)) if said.auto_tls => Some(SelfSigned {
                dir: data_dir.join(SELF_SIGNED_DIR).join(self.dir),
                hosts: self.hosts(),
                years: settings.self_signed_cert_validity,
            }),
            (None, Some(url)) => {
                return Err(TlsFault::NoCertificate { url: url.clone(), prefix });
            }
        };
        let port = Port {
            pair: match (pair, &self_signed) {
                (Some(pair), _) => pair,
                (None, made) => quorate_tls::self_signed::files(
                    &made.as_ref().map(|made| made.dir.clone()).unwrap_or_default(),
                ),
            },
            dialing_pair,
            authorities: match &said.trusted_ca_file {
                Some(path) => Authorities::File(path.clone()),
                // The other nodes' self-signed certificates cannot be known.
                None if self_signed.is_some() && !demands_certificate => Authorities::Anyone,
                None => Authorities::System,
            },
            demands_certificate,
            allowed: Allowed {
                common_names: said.allowed_common_names.clone(),
                hosts: said.allowed_hosts.clone(),
                revoked_in: said.crl_file.clone(),
            },
            versions: versions(settings)?,
            cipher_suites: cipher_suites(settings, warnings)?,
            protocols: self.protocols,
        };
        Ok(Some(TlsConfig {
            port,
            self_signed,
            is_certificate_optional: said.is_certificate_optional,
            skips_callers_hosts: said.skips_callers_hosts,
            names_users: said.client_cert_auth,
        }))
    }

    fn check_lists(&self, demands_certificate: bool) -> Result<(), TlsFault> {
        let lists = [&self.said.allowed_common_names, &self.said.allowed_hosts];
        let given = lists.iter().map(|list| !list.is_empty()).chain([self.said.crl_file.is_some()]);
        for (flag, is_given) in self.allowed_flags.into_iter().zip(given) {
            if is_given && !demands_certificate {
                return Err(TlsFault::NothingToCompare { flag, prefix: self.prefix });
            }
        }
        if lists.iter().all(|list| !list.is_empty()) { Err(TlsFault::TwoLists) } else { Ok(()) }
    }

    /// What a certificate for this port must be good for.
    fn hosts(&self) -> Vec<String> {
        let secure = self.listens_at.iter().filter(|url| url.is_tls);
        let mut hosts: Vec<String> = secure.map(|url| url.host.clone()).collect();
        hosts.stable_sort();
        hosts.dedup();
        hosts
    }
}

fn pair(
    cert: &Option<PathBuf>,
    key: &Option<PathBuf>,
    cert_flag: &str,
    key_flag: &str,
) -> Result<Option<PairFiles>, TlsFault> {
    let half = |given: &str, missing: &str| {
        Err(TlsFault::HalfAPair { given: given.into(), missing: missing.into() })
    };
    match (cert, key) {
        (Some(cert), Some(key)) => Ok(Some(PairFiles { cert: cert.clone(), key: key.clone() })),
        (None, None) => Ok(None),
        (Some(_), None) => half(cert_flag, key_flag),
        (None, Some(_)) => half(key_flag, cert_flag),
    }
}

fn pair_of_dialer(said: &TlsSettings) -> Result<Option<PairFiles>, TlsFault> {
    let (cert, key) = (&said.dialing_cert_file, &said.dialing_key_file);
    pair(cert, key, "peer-client-cert-file", "peer-client-key-file")
}

fn cipher_suites(
    settings: &TlsFlags,
    warnings: &mut Vec<String>,
) -> Result<CipherSuites, TlsFault> {
    let names = &settings.cipher_suites;
    let (suites, unknown) = CipherSuites::named(names)
        .map_err(|fault| TlsFault::CipherSuites { value: names.join(","), fault })?;
    if !unknown.is_empty() {
        let warning = format!("--cipher-suites: unsupported, and left out: {}", unknown.join(", "));
        // This runs for the client port and for the peer port. Warn once.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    Ok(suites)
}

fn versions(settings: &TlsFlags) -> Result<Versions, TlsFault> {
    let read = |flag, text: &str, otherwise: Version| match text {
        "" => Ok(otherwise),
        text => text.parse().map_err(|fault| TlsFault::Version { flag, value: text.into(), fault }),
    };
    let min = read("tls-min-version", &settings.tls_min_version, Versions::default().min)?;
    let max = read("tls-max-version", &settings.tls_max_version, Versions::default().max)?;
    if !(1..=100).contains(&settings.self_signed_cert_validity) {
        return Err(TlsFault::Validity(settings.self_signed_cert_validity));
    }
    if min > max { Err(TlsFault::NoVersion { min, max }) } else { Ok(Versions { min, max }) }
}
