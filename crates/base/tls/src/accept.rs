//! The server's side of TLS connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::error::TlsError;
use crate::expiry::Expiry;
use crate::key_files::{Decoders, read_authorities, read_pair};
use crate::options::{Authorities, Port};
use crate::provider::provider_with;
use crate::revoked::RevocationFile;
use crate::stream::Stream;
use crate::watched::Watched;
use crate::{Blocklist, CertificateId, self_signed, verify, x509};

/// How long a handshake may take, from the first byte on.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);

/// The first byte of a handshake's record, and the major version behind it.
const HANDSHAKE: [u8; 2] = [0x16, 0x03];

/// What the files of one side give: its settings, their expiry, and the certificate that it shows.
pub(crate) type Loaded<C> = (Arc<C>, Expiry, Option<CertificateId>);

/// Whether a connection that begins like this uses TLS.
pub fn looks_like_tls(beginning: &[u8]) -> bool {
    beginning.starts_with(&HANDSHAKE)
}

/// Performs the server's side of handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Acceptor {
    config: Arc<Watched<Loaded<ServerConfig>>>,
    revoked: Option<Arc<RevocationFile>>,
    blocklist: Arc<Blocklist>,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Acceptor").finish_non_exhaustive()
    }
}

/// One with whom hands were shaken.
#[derive(Debug)]
pub struct Accepted {
    /// To speak to it.
    pub stream: Stream,
    /// The common name of the certificate that it has shown, and that was found good.
    pub common_name: Option<String>,
    /// That certificate.
    pub certificate: Option<Certificate>,
}

/// A certificate. One from a handshake was found good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate(pub(crate) CertificateDer<'static>);

impl Certificate {
    /// The subject as RFC 2253 writes it, such as `CN=shop,O=Example`; none if it is malformed.
    pub fn subject(&self) -> Option<String> {
        crate::subject::text(&self.0)
    }

    /// Whether it names this host, by its name or its address.
    pub fn is_good_for(&self, host: &str) -> bool {
        verify::is_good_for(&self.0, host)
    }
}

/// Why no hands were shaken.
#[derive(Debug)]
pub enum Refusal {
    /// The other side does not speak TLS, and may be told so in the clear.
    NotTls(TcpStream),
    /// It does, but there was no agreement.
    Failed(String),
    /// It hung up, or said nothing in time.
    Gone,
}

impl Acceptor {
    /// Reads the files.
    pub fn new(port: &Port) -> Result<Self, TlsError> {
        Acceptor::with_optional_certificate(port, false)
    }

    /// Reads the files. If `is_optional`, a port that demands certificates also accepts a client that shows none.
    pub fn with_optional_certificate(port: &Port, is_optional: bool) -> Result<Self, TlsError> {
        Acceptor::with_decoders(port, is_optional, None)
    }

    /// The same, for files that may have other formats than PEM.
    pub fn with_decoders(
        port: &Port,
        is_optional: bool,
        decoders: Option<Decoders>,
    ) -> Result<Self, TlsError> {
        let mut files = vec![port.pair.cert.clone(), port.pair.key.clone()];
        if let Authorities::File(path) = &port.authorities {
            files.push(path.clone());
        }
        let revoked = RevocationFile::open(port.allowed.revoked_in.as_deref())?;
        let port = port.clone();
        let load = move || {
            let expiry = Expiry::read(Some(&port.pair), &port.authorities, decoders.as_ref());
            let shown =
                CertificateId::of_file(&port.pair.cert, decoders.as_ref().map(|it| &it.pair));
            server_config(&port, is_optional, decoders.as_ref(), None)
                .map(|config| (Arc::new(config), expiry, shown))
        };
        let config = Watched::new(files, Box::new(load))?;
        Ok(Acceptor { config, revoked, blocklist: Arc::default() })
    }

    /// Shows a new self-signed certificate for `hosts` that is in no file, in place of the port's own.
    pub fn with_temporary_certificate(port: &Port, hosts: &[String]) -> Result<Self, TlsError> {
        let config =
            Arc::new(server_config(port, false, None, Some(self_signed::in_memory(hosts)?))?);
        let load =
            move || Ok((config.clone(), Expiry { certificate: None, authority: None }, None));
        Ok(Acceptor {
            config: Watched::new(Vec::new(), Box::new(load))?,
            revoked: RevocationFile::open(port.allowed.revoked_in.as_deref())?,
            blocklist: Arc::default(),
        })
    }

    /// When the certificates expire that the next handshake would use.
    pub async fn expiry(&self) -> Expiry {
        self.config.current().await.1
    }

    /// The certificate that the next handshake would show.
    pub async fn shown(&self) -> Option<CertificateId> {
        self.config.current().await.2.clone()
    }

    /// The certificates that it refuses beside those of the revocation list.
    pub fn blocklist(&self) -> &Arc<Blocklist> {
        &self.blocklist
    }

    /// Shakes hands.
    pub async fn accept(&self, tcp: TcpStream) -> Result<Accepted, Refusal> {
        timeout(HANDSHAKE_WITHIN, self.shake(tcp)).await.unwrap_or(Err(Refusal::Gone))
    }

    async fn shake(&self, tcp: TcpStream) -> Result<Accepted, Refusal> {
        let mut first = [0];
        match tcp.peek(&mut first).await {
            Ok(1) if first[0] == HANDSHAKE[0] => {}
            Ok(1) => return Err(Refusal::NotTls(tcp)),
            Ok(_) | Err(_) => return Err(Refusal::Gone),
        }
        let acceptor = TlsAcceptor::from(self.config.current().await.0.clone());
        match acceptor.accept(tcp).await {
            Ok(stream) => {
                let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                if let Some(revoked) = &self.revoked {
                    revoked.check(chain).await.map_err(Refusal::Failed)?;
                }
                let shown = chain.first();
                let common_name = shown.and_then(|certificate| x509::common_name(certificate));
                let certificate =
                    shown.map(|certificate| Certificate(certificate.clone().into_owned()));
                self.blocklist.check(certificate.as_ref()).await.map_err(Refusal::Failed)?;
                let stream = Stream::Tls(Box::new(stream.into()));
                Ok(Accepted { stream, common_name, certificate })
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(Refusal::Gone),
            Err(error) => Err(Refusal::Failed(in_words(&error))),
        }
    }
}

fn server_config(
    port: &Port,
    is_optional: bool,
    decoders: Option<&Decoders>,
    pair: Option<Arc<SingleCertAndKey>>,
) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider_with(&port.cipher_suites))
        .with_protocol_versions(&port.versions.supported())
        .map_err(|error| TlsError::Setup(error.to_string()))?;
    let roots = if port.demands_certificate {
        read_authorities(&port.authorities, decoders.map(|it| &it.authorities))?
    } else {
        None
    };
    let checks_certificates = roots.is_some();
    let builder = match roots {
        Some(roots) => builder.with_client_cert_verifier(verify::of_clients(
            roots,
            port.allowed.clone(),
            is_optional,
        )),
        None => builder.with_no_client_auth(),
    };
    let pair = pair.map_or_else(|| read_pair(&port.pair, decoders.map(|it| &it.pair)), Ok)?;
    let mut config = builder.with_cert_resolver(pair);
    if checks_certificates {
        // A resumed session skips the verifier and gets a new ticket, so an expired certificate would never stop logging in.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    config.alpn_protocols = port.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(config)
}

/// What went wrong in a handshake, for people.
pub(crate) fn in_words(error: &io::Error) -> String {
    use rustls::{AlertDescription as Alert, Error};
    let known = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let advice = match known {
        Some(Error::NoCertificatesPresented) => {
            "it shows no certificate; give it one that the trusted authority has signed"
        }
        Some(Error::AlertReceived(Alert::CertificateRequired)) => {
            "the other side demands a certificate; give this one one that its trusted authority has signed"
        }
        Some(Error::AlertReceived(Alert::UnknownCA)) => {
            "the other side does not trust the authority that has signed this certificate; give it that authority's"
        }
        Some(Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
            "the other side does not speak TLS; write http:// for it, or give it certificates and https://"
        }
        Some(Error::InvalidCertificate(
            rustls::CertificateError::UnknownIssuer | rustls::CertificateError::BadSignature,
        )) => "no trusted authority has signed its certificate; name the authority that has",
        Some(Error::InvalidCertificate(
            rustls::CertificateError::Expired | rustls::CertificateError::ExpiredContext { .. },
        )) => "its certificate has expired; replace it",
        Some(Error::InvalidCertificate(
            rustls::CertificateError::NotValidForName
            | rustls::CertificateError::NotValidForNameContext { .. },
        )) => {
            return format!(
                "{error}; call it by a name that its certificate has, or give it one with this name"
            );
        }
        _ => return error.to_string(),
    };
    format!("{advice} ({error})")
}
