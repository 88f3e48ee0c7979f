//! The TLS options: files, trusted authorities, and the certificates that are demanded.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use tokio_rustls::rustls::{self, CipherSuite, SupportedProtocolVersion};

use crate::provider::provider;

/// A certificate, with those that lead to its authority behind it, and its key. Both in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairFiles {
    /// The certificate's file.
    pub cert: PathBuf,
    /// The key's file.
    pub key: PathBuf,
}

/// The authorities that may sign the certificates of the other side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authorities {
    /// Whom this machine trusts.
    System,
    /// Those in a file, in PEM.
    File(PathBuf),
    /// Anyone: what is said is secret, but who says it is not known.
    Anyone,
}

/// Which valid certificates are accepted. By default, all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    /// The common name must be one of these, if there are any.
    pub common_names: Vec<String>,
    /// The certificate must be good for one of these hosts, if there are any.
    pub hosts: Vec<String>,
    /// A file with certificate revocation lists, in PEM or DER. No certificate that the other side shows may be in one.
    pub revoked_in: Option<PathBuf>,
}

impl Allowed {
    /// Whether any name and any host is allowed.
    pub fn is_everyone(&self) -> bool {
        self.common_names.is_empty() && self.hosts.is_empty()
    }
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// RFC 5246.
    Tls12,
    /// RFC 8446.
    Tls13,
}

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "TLS1.2" => Ok(Version::Tls12),
            "TLS1.3" => Ok(Version::Tls13),
            _ => Err("write TLS1.2 or TLS1.3".into()),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Version::Tls12 => "TLS1.2",
            Version::Tls13 => "TLS1.3",
        })
    }
}

/// Which versions are spoken; `min` is not later than `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The earliest.
    pub min: Version,
    /// The latest.
    pub max: Version,
}

impl Default for Versions {
    fn default() -> Self {
        Versions { min: Version::Tls12, max: Version::Tls13 }
    }
}

impl Versions {
    pub(crate) fn supported(self) -> Vec<&'static SupportedProtocolVersion> {
        let known =
            [(Version::Tls13, &rustls::version::TLS13), (Version::Tls12, &rustls::version::TLS12)];
        let spoken =
            known.into_iter().filter(|(version, _)| (self.min..=self.max).contains(version));
        spoken.map(|(_, supported)| supported).collect()
    }
}

/// The allowed cipher suites of TLS 1.2; all if none is named. Those of TLS 1.3 cannot be chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CipherSuites(Vec<CipherSuite>);

impl CipherSuites {
    /// The suites of these names, which are IANA's. Also returns the names that are not supported.
    ///
    /// # Errors
    /// If none of them is supported. The error lists all that are.
    pub fn named(names: &[String]) -> Result<(Self, Vec<&str>), String> {
        let known = provider().cipher_suites.iter().map(|suite| suite.suite()).collect::<Vec<_>>();
        let name_of = |suite: &CipherSuite| format!("{suite:?}").replacen("TLS13_", "TLS_", 1);
        let mut suites = CipherSuites::default();
        let mut unknown = Vec::new();
        for name in names {
            // Go has shorter names for two of them.
            let found = known.iter().find(|suite| {
                let known = name_of(suite);
                known == *name || known.strip_suffix("_SHA256") == Some(name)
            });
            match found {
                Some(suite) => suites.0.push(*suite),
                None => unknown.push(name.as_str()),
            }
        }
        if suites.0.is_empty() && !names.is_empty() {
            let names: Vec<String> = known.iter().map(name_of).collect();
            return Err(format!("none of these is supported; there are {}", names.join(", ")));
        }
        Ok((suites, unknown))
    }

    pub(crate) fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, suite: CipherSuite) -> bool {
        self.0.contains(&suite)
    }
}

/// Who listens, and dials others that listen so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// What it shows.
    pub pair: PairFiles,
    /// What it shows when it dials, if that is something else.
    pub dialing_pair: Option<PairFiles>,
    /// The authorities that may sign the certificates of the other side.
    pub authorities: Authorities,
    /// Whether clients must show a certificate that is signed by one of `authorities`.
    pub demands_certificate: bool,
    /// Which certificates are allowed, of those that are valid.
    pub allowed: Allowed,
    /// Which versions are spoken.
    pub versions: Versions,
    /// The allowed cipher suites of TLS 1.2.
    pub cipher_suites: CipherSuites,
    /// The protocols that are spoken inside, by preference; none to leave that open.
    pub protocols: &'static [&'static str],
}

impl Port {
    /// The same, as one who dials.
    pub fn caller(&self) -> Caller {
        Caller {
            pair: Some(self.dialing_pair.clone().unwrap_or_else(|| self.pair.clone())),
            authorities: self.authorities.clone(),
            allowed: self.allowed.clone(),
            versions: self.versions,
            protocols: self.protocols,
        }
    }
}

/// Who dials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// What it shows if it is asked to.
    pub pair: Option<PairFiles>,
    /// The authorities that may sign the certificates of the other side.
    pub authorities: Authorities,
    /// Which valid certificates are accepted.
    pub allowed: Allowed,
    /// Which versions are spoken.
    pub versions: Versions,
    /// The protocols that are spoken inside, by preference; none to leave that open.
    pub protocols: &'static [&'static str],
}
