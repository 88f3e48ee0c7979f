//! A certificate authority that signs for servers, peers and clients.
//!
//! All keys are on the curve P-256. The certificates have the extensions that RFC 5280 demands, and that OpenSSL's strict mode
//! checks: key identifiers, key usage and critical basic constraints.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use sha2::{Digest, Sha256};
use tokio_rustls::rustls::pki_types::ServerName;

use crate::error::TlsError;
use crate::options::PairFiles;
use crate::self_signed::SKEW;
use crate::{key_files, x509};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// An authority whose key is loaded.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    expires: SystemTime,
}

/// What a certificate may be used for.
#[derive(Clone, Copy, Debug)]
pub enum Usage<'a> {
    /// To accept connections at these hosts.
    Server(&'a [String]),
    /// To accept and to open connections at these hosts.
    Peer(&'a [String]),
    /// To open connections.
    Client,
}

/// A new certificate with its key.
pub struct Issued {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The private key, as PKCS#8 in PEM.
    pub key: String,
    /// The day on which the certificate expires, as in 2030-12-31.
    pub expires_on: String,
}

impl Authority {
    /// Makes the certificate and the key of a new authority, which is valid for so many days.
    pub fn create(days: u16) -> Result<Issued, TlsError> {
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = params(&name_of(&key), &[], after(days))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(issued(params.self_signed(&key).map_err(failed)?.pem(), &key, &params))
    }

    /// Loads an authority. Fails if it has expired, or was not made by [`Authority::create`].
    pub fn load(files: &PairFiles) -> Result<Self, TlsError> {
        const WHAT: &str = "authority";
        let unusable = |fault: &str| TlsError::Damaged {
            what: WHAT,
            path: files.cert.clone(),
            fault: fault.into(),
        };
        let foreign =
            || unusable("another program has made it, or the key is that of another authority");
        let certificates = key_files::certificates(&files.cert, WHAT, None)?;
        let key =
            KeyPair::try_from(&key_files::private_key(&files.key, None)?).map_err(|_| foreign())?;
        let name = name_of(&key);
        let own = certificates.iter().find(|it| x509::common_name(it).as_ref() == Some(&name));
        let expires = own.and_then(|it| x509::not_after(it)).ok_or_else(foreign)?;
        if expires <= SystemTime::now() {
            return Err(unusable("it has expired; create a new one in another directory"));
        }
        Ok(Authority { issuer: Issuer::new(params(&name, &[], expires)?, key), expires })
    }

    /// Makes a key and a certificate with a common name. It expires after `days`, or with the authority if that is earlier.
    pub fn issue(&self, name: &str, usage: Usage<'_>, days: u16) -> Result<Issued, TlsError> {
        let (hosts, purposes) = match usage {
            Usage::Server(hosts) => (hosts, vec![ServerAuth]),
            Usage::Peer(hosts) => (hosts, vec![ServerAuth, ClientAuth]),
            Usage::Client => (&[][..], vec![ClientAuth]),
        };
        let mut params = params(name, hosts, after(days).min(self.expires))?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        Ok(issued(params.signed_by(&key, &self.issuer).map_err(failed)?.pem(), &key, &params))
    }
}

/// Whether a certificate can name this host: an IP address, a DNS name, or a DNS name behind `*.`.
pub fn is_host(host: &str) -> bool {
    match host.strip_prefix("*.") {
        Some(domain) => matches!(ServerName::try_from(domain), Ok(ServerName::DnsName(_))),
        None => ServerName::try_from(host).is_ok(),
    }
}

/// The common name of the authority with this key. Names must differ, because one file may list several authorities.
fn name_of(key: &KeyPair) -> String {
    let digest = Sha256::digest(key.public_key_raw());
    let id = digest.iter().take(8).fold(0u64, |id, byte| (id << 8) | u64::from(*byte));
    format!("Quorate authority {id:016x}")
}

fn after(days: u16) -> SystemTime {
    SystemTime::now() + DAY * u32::from(days)
}

fn params(
    name: &str,
    hosts: &[String],
    expires: SystemTime,
) -> Result<CertificateParams, TlsError> {
    let date = |time: SystemTime| {
        date_time_ymd(1970, 1, 1) + time.duration_since(UNIX_EPOCH).unwrap_or_default()
    };
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date(SystemTime::now() - SKEW);
    params.not_after = date(expires);
    Ok(params)
}

fn issued(certificate: String, key: &KeyPair, params: &CertificateParams) -> Issued {
    Issued {
        certificate,
        key: key.serialize_pem(),
        expires_on: params.not_after.date().to_string(),
    }
}

fn failed(error: rcgen::Error) -> TlsError {
    TlsError::Setup(error.to_string())
}
