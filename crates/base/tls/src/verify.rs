//! Verification of certificates beyond the checks of rustls.

use std::sync::Arc;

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
    ) -> (&Arc<RootCertStore>, Vec<CertificateDer<'a>>) {
        let is_pinned = self.pinned.iter().any(|it| it.as_ref() == certificate.as_ref());
        let signing = intermediates.iter().filter(|it| !x509::forbids_signing(it));
        (if is_pinned { &self.all } else { &self.signers }, signing.cloned().collect())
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
        let (roots, intermediates) = trusted.issuers(certificate, intermediates);
        // Without revocation lists, the builder fails only if there are no roots.
        let verified = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|_| CertificateError::UnknownIssuer)?
            .verify_client_cert(certificate, &intermediates, now);
        let verified = verified.or_else(|error| {
            let is_good = legacy::is_good(certificate, roots, algorithms, Purpose::Client, now);
            if is_good { Ok(ClientCertVerified::assertion()) } else { Err(error) }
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
        let (roots, intermediates) = trusted.issuers(certificate, intermediates);
        let verified = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|_| CertificateError::UnknownIssuer)?
            .verify_server_cert(certificate, &intermediates, name, ocsp, now);
        let verified = verified.or_else(|error| {
            if !legacy::is_good(certificate, roots, algorithms, Purpose::Server, now) {
                return Err(error);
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
