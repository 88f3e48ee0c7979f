//! Verification of certificates beyond the checks of rustls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::key_files::Trusted;
use crate::legacy::{self, Purpose};
use crate::options::Allowed;
use crate::provider::provider;
use crate::x509;

static REFUSES_EXPIRED_AUTHORITIES: AtomicBool = AtomicBool::new(false);

/// Sets whether a trusted authority stops vouching for certificates when its own has expired, as in Go and OpenSSL. It applies to
/// all later handshakes of this process. It is off by default, because webpki and earlier releases read no dates of a root.
pub fn refuse_expired_authorities(refuses: bool) {
    REFUSES_EXPIRED_AUTHORITIES.store(refuses, Ordering::SeqCst);
}

/// A client must show a certificate that a trusted authority has signed and that is allowed. If `is_optional`, it may show none.
pub(crate) fn of_clients(
    trusted: Trusted,
    allowed: Allowed,
    is_optional: bool,
) -> Arc<dyn ClientCertVerifier> {
    let hints = trusted.all.subjects();
    Arc::new(Clients { trusted, hints, allowed, is_optional, algorithms: algorithms() })
}

/// A server must show a certificate that a trusted authority has signed and that is allowed. Without authorities anyone is.
pub(crate) fn of_servers(
    trusted: Option<Trusted>,
    allowed: Allowed,
) -> Arc<dyn ServerCertVerifier> {
    let algorithms = algorithms();
    let Some(trusted) = trusted else { return Arc::new(AnyServer { algorithms }) };
    Arc::new(Servers { trusted, allowed, algorithms })
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

impl Trusted {
    /// The roots and the intermediates that may vouch for a certificate. webpki takes every root for an authority, and reads no
    /// key usage. So the holder of a certificate that must not sign could make certificates with any name.
    fn issuers<'a>(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'a>],
        now: UnixTime,
    ) -> (Arc<RootCertStore>, Vec<CertificateDer<'a>>) {
        let is_pinned = self.pinned.iter().any(|it| it.as_ref() == certificate.as_ref());
        let signing = intermediates.iter().filter(|it| !x509::forbids_signing(it));
        let mut roots = Arc::clone(if is_pinned { &self.all } else { &self.signers });
        if !is_pinned {
            for place in self.expired_signers(now).into_iter().rev() {
                Arc::make_mut(&mut roots).roots.remove(place);
            }
        }
        (roots, signing.cloned().collect())
    }

    /// The places of the signers that no longer count, in ascending order.
    fn expired_signers(&self, now: UnixTime) -> Vec<usize> {
        if !REFUSES_EXPIRED_AUTHORITIES.load(Ordering::SeqCst) {
            return Vec::new();
        }
        let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());
        let ends = self.signers_expire.iter().enumerate();
        ends.filter(|(_, end)| end.is_some_and(|end| end < now)).map(|(place, _)| place).collect()
    }

    /// Names the cause if a chain has no known issuer because its authority has expired.
    fn explained(
        &self,
        error: Error,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Error {
        let expired = self.expired_signers(now);
        let has_expired_issuer = |it: &[u8]| {
            x509::serial_and_issuer(it).is_some_and(|(_, issuer)| {
                expired.iter().any(|place| self.signers.roots[*place].subject.as_ref() == issuer)
            })
        };
        if matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer))
            && (has_expired_issuer(certificate.as_ref())
                || intermediates.iter().any(|it| has_expired_issuer(it.as_ref())))
        {
            return stranger("its authority has expired; renew that authority".into());
        }
        error
    }
}

impl Allowed {
    /// Whether an otherwise valid certificate is allowed.
    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let name = x509::common_name(certificate);
        if !self.common_names.is_empty()
            && !name.as_ref().is_some_and(|name| self.common_names.contains(name))
        {
            return Err(stranger(format!(
                "its common name is {}, which is not among those allowed",
                name.as_deref().unwrap_or("missing")
            )));
        }
        if self.hosts.is_empty() {
            return Ok(());
        }
        if self.hosts.iter().any(|host| is_good_for(certificate, host)) {
            return Ok(());
        }
        Err(stranger("it is good for none of the hosts that are allowed".into()))
    }
}

/// Whether a certificate names a host: by its name, or by its address.
pub(crate) fn is_good_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return false };
    ServerName::try_from(host).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
}

fn stranger(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Stranger(why)))).into()
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Stranger(String);

#[derive(Debug)]
struct Clients {
    trusted: Trusted,
    hints: Vec<DistinguishedName>,
    is_optional: bool,
    allowed: Allowed,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Clients { trusted, algorithms, .. } = self;
        let (roots, intermediates) = trusted.issuers(certificate, intermediates, now);
        // Without revocation lists, the builder fails only if there are no roots.
        let verified = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|_| Error::from(CertificateError::UnknownIssuer))
            .and_then(|it| it.verify_client_cert(certificate, &intermediates, now));
        let verified = verified.or_else(|error| {
            if !legacy::is_good(certificate, &roots, algorithms, Purpose::Client, now) {
                return Err(trusted.explained(error, certificate, &intermediates, now));
            }
            Ok(ClientCertVerified::assertion())
        })?;
        self.allowed.check(certificate).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        legacy::check_tls12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        legacy::check_tls13(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
struct Servers {
    trusted: Trusted,
    allowed: Allowed,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Servers { trusted, algorithms, .. } = self;
        let (roots, intermediates) = trusted.issuers(certificate, intermediates, now);
        let verified = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|_| Error::from(CertificateError::UnknownIssuer))
            .and_then(|it| it.verify_server_cert(certificate, &intermediates, name, ocsp, now));
        let verified = verified.or_else(|error| {
            if !legacy::is_good(certificate, &roots, algorithms, Purpose::Server, now) {
                return Err(trusted.explained(error, certificate, &intermediates, now));
            }
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
        })?;
        self.allowed.check(certificate).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts any certificate, but checks that the server has its private key.
#[derive(Debug)]
struct AnyServer {
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        legacy::check_tls12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        legacy::check_tls13(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
