//! The client's side of TLS connections.

use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::accept::{Loaded, in_words};
use crate::error::TlsError;
use crate::expiry::Expiry;
use crate::key_files::{read_authorities, read_pair};
use crate::options::{Authorities, Caller};
use crate::provider::provider;
use crate::revoked::RevocationFile;
use crate::stream::Stream;
use crate::watched::Watched;
use crate::{Blocklist, Certificate, CertificateId, Standing, verify};

/// Performs the client's side of handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    config: Arc<Watched<Loaded<ClientConfig>>>,
    revoked: Option<Arc<RevocationFile>>,
    blocklist: Arc<Blocklist>,
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}

impl Dialer {
    /// Reads the files.
    pub fn new(caller: &Caller) -> Result<Self, TlsError> {
        let mut files = Vec::new();
        if let Some(pair) = &caller.pair {
            files.extend([pair.cert.clone(), pair.key.clone()]);
        }
        if let Authorities::File(path) = &caller.authorities {
            files.push(path.clone());
        }
        let revoked = RevocationFile::open(caller.allowed.revoked_in.as_deref())?;
        let caller = caller.clone();
        let load = move || {
            let expiry = Expiry::read(caller.pair.as_ref(), &caller.authorities, None);
            let shown = caller.pair.as_ref().and_then(|it| CertificateId::of_file(&it.cert, None));
            client_config(&caller).map(|config| (Arc::new(config), expiry, shown))
        };
        let config = Watched::new(files, Box::new(load))?;
        Ok(Dialer { config, revoked, blocklist: Arc::default() })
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

    /// Shakes hands with `host`, a name or an address, which its certificate must be good for.
    pub async fn connect(&self, host: &str, tcp: TcpStream) -> io::Result<Stream> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let name = ServerName::try_from(bare.to_owned()).map_err(|_| {
            io::Error::other(format!("{host} is not a valid host name for a certificate"))
        })?;
        let connector = TlsConnector::from(self.config.current().await.0.clone());
        let stream = connector.connect(name, tcp).await;
        let stream = stream.map_err(|error| io::Error::new(error.kind(), in_words(&error)))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let refused = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        if let Some(revoked) = &self.revoked {
            revoked.check(chain).await.map_err(refused)?;
        }
        let shown = chain.first().map(|it| Certificate(it.clone().into_owned()));
        self.blocklist.check(shown.as_ref()).await.map_err(refused)?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    /// Registers a connection of [`Dialer::connect`] with the [blocklist](Blocklist::standing).
    pub fn standing(&self, stream: &Stream) -> Standing {
        let Stream::Tls(stream) = stream else { return Standing::default() };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        self.blocklist
            .standing(chain.first().map(|it| Certificate(it.clone().into_owned())).as_ref())
    }
}

fn client_config(caller: &Caller) -> Result<ClientConfig, TlsError> {
    let roots = read_authorities(&caller.authorities, None)?;
    let verifier = verify::of_servers(roots, caller.allowed.clone());
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&caller.versions.supported())
        .map_err(|error| TlsError::Setup(error.to_string()))?
        // It says "dangerous" of every verifier that is given; this one is rustls' own unless anyone is trusted.
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match &caller.pair {
        Some(pair) => builder.with_client_cert_resolver(read_pair(pair, None)?),
        None => builder.with_no_client_auth(),
    };
    // A resumed session would skip the verifier, also after the server's certificate has expired.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = caller.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(config)
}
