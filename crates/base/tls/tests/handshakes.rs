//! Which connections are accepted, and the messages for those that are refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_tls::{
    Accepted, Acceptor, Allowed, Authorities, Caller, CipherSuites, Dialer, Link, PairFiles, Port,
    Refusal, Stream, TlsError, Version, Versions,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Signs for people, into files.
struct Authority {
    dir: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let authority = Authority { dir: tempfile::tempdir().unwrap(), issuer };
        fs::write(authority.file("ca.pem"), authority.issuer.pem()).unwrap();
        authority
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn authorities(&self) -> Authorities {
        Authorities::File(self.file("ca.pem"))
    }

    /// A certificate of this common name, good for this machine.
    fn pair(&self, name: &str) -> PairFiles {
        let hosts = ["localhost".to_string(), "127.0.0.1".to_string()];
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let files = PairFiles {
            cert: self.file(&format!("{name}.pem")),
            key: self.file(&format!("{name}.key")),
        };
        fs::write(&files.cert, certificate.pem()).unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        files
    }

    /// A list that revokes the certificate of this name.
    fn revoking(&self, name: &str) -> rcgen::CertificateRevocationList {
        let (at, serial_number) =
            (rcgen::date_time_ymd(2020, 1, 1), name.as_bytes().to_vec().into());
        let revoked = rcgen::RevokedCertParams {
            serial_number,
            revocation_time: at,
            reason_code: None,
            invalidity_date: None,
        };
        let params = rcgen::CertificateRevocationListParams {
            this_update: at,
            next_update: rcgen::date_time_ymd(2021, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap()
    }

    /// One that demands certificates.
    fn port(&self) -> Port {
        Port {
            pair: self.pair("server"),
            dialing_pair: None,
            authorities: self.authorities(),
            demands_certificate: true,
            allowed: Allowed::default(),
            versions: Versions::default(),
            cipher_suites: CipherSuites::default(),
            protocols: &["h2"],
        }
    }

    fn caller(&self, name: Option<&str>) -> Caller {
        Caller {
            pair: name.map(|name| self.pair(name)),
            authorities: self.authorities(),
            allowed: Allowed::default(),
            versions: Versions::default(),
            protocols: &["h2"],
        }
    }
}

async fn pipe() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap());
    let (dialled, accepted) = tokio::join!(dialled, listener.accept());
    (dialled.unwrap(), accepted.unwrap().0)
}

/// Has the two meet. In TLS 1.3 the one who dials learns only with the first answer that it is not welcome.
async fn meet(port: &Port, caller: &Caller) -> (Result<Accepted, Refusal>, Result<Stream, String>) {
    let (acceptor, dialer) = (Acceptor::new(port).unwrap(), Dialer::new(caller).unwrap());
    let (dialled, accepted) = pipe().await;
    let (accepted, dialled) =
        tokio::join!(acceptor.accept(accepted), dialer.connect("127.0.0.1", dialled));
    (accepted, dialled.map_err(|error| error.to_string()))
}

fn why(refusal: Result<Accepted, Refusal>) -> String {
    match refusal {
        Err(Refusal::Failed(why)) => why,
        other => panic!("{other:?} is no failed handshake"),
    }
}

#[tokio::test]
async fn a_caller_with_a_good_certificate_is_known_by_its_name() {
    let authority = Authority::new();
    let (accepted, dialled) = meet(&authority.port(), &authority.caller(Some("ada"))).await;
    let (mut accepted, mut dialled) = (accepted.unwrap(), dialled.unwrap());
    assert_eq!(accepted.common_name.as_deref(), Some("ada"));
    dialled.write_all(b"hello").await.unwrap();
    dialled.flush().await.unwrap();
    let mut heard = [0; 5];
    accepted.stream.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"hello");
}

#[tokio::test]
async fn a_certificate_for_any_purpose_is_accepted_only_from_a_trusted_authority() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    for (signer, is_trusted) in [(&authority, true), (&stranger, false)] {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_string()]).unwrap();
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::Any];
        let key = KeyPair::generate().unwrap();
        let pair = PairFiles { cert: signer.file("any.pem"), key: signer.file("any.key") };
        fs::write(&pair.cert, params.signed_by(&key, &signer.issuer).unwrap().pem()).unwrap();
        fs::write(&pair.key, key.serialize_pem()).unwrap();
        let caller = Caller { pair: Some(pair), ..authority.caller(None) };
        let (accepted, _dialled) = meet(&authority.port(), &caller).await;
        assert_eq!(accepted.is_ok(), is_trusted);
    }
}

#[tokio::test]
async fn a_caller_without_a_certificate_or_with_a_strangers_is_refused() {
    let authority = Authority::new();
    let (accepted, _) = meet(&authority.port(), &authority.caller(None)).await;
    assert!(why(accepted).contains("it shows no certificate"));

    let stranger = Authority::new();
    let caller = Caller { pair: Some(stranger.pair("ada")), ..authority.caller(None) };
    let (accepted, _) = meet(&authority.port(), &caller).await;
    assert!(why(accepted).contains("no trusted authority has signed"));
}

#[tokio::test]
async fn a_port_that_demands_no_certificate_serves_anyone() {
    let authority = Authority::new();
    let port = Port { demands_certificate: false, ..authority.port() };
    let (accepted, dialled) = meet(&port, &authority.caller(None)).await;
    assert_eq!(accepted.unwrap().common_name, None);
    dialled.unwrap();
}

#[tokio::test]
async fn a_revoked_certificate_is_refused_either_way() {
    let authority = Authority::new();
    let list = |name| authority.revoking(name);
    let file = authority.file("revoked");
    let allowed = Allowed { revoked_in: Some(file.clone()), ..Allowed::default() };
    let port = Port { allowed: allowed.clone(), ..authority.port() };
    let both = list("server").pem().unwrap() + &list("eve").pem().unwrap();
    for content in [list("eve").der().to_vec(), both.into_bytes()] {
        fs::write(&file, content).unwrap();
        meet(&port, &authority.caller(Some("ada"))).await.0.unwrap();
        let (accepted, _) = meet(&port, &authority.caller(Some("eve"))).await;
        assert!(why(accepted).contains("revocation list"));
    }
    let caller = Caller { allowed, ..authority.caller(Some("ada")) };
    assert!(meet(&authority.port(), &caller).await.1.unwrap_err().contains("revocation list"));
    for no_list in
        [Vec::new(), authority.issuer.pem().into_bytes(), authority.issuer.der().to_vec()]
    {
        fs::write(&file, no_list).unwrap();
        assert!(matches!(Acceptor::new(&port), Err(TlsError::Damaged { .. })));
    }
}

#[tokio::test]
async fn the_next_connection_obeys_a_changed_revocation_list_and_none_passes_a_broken_one() {
    let authority = Authority::new();
    let file = authority.file("revoked");
    let revoke = |name| fs::write(&file, authority.revoking(name).der()).unwrap();
    revoke("nobody");
    let allowed = Allowed { revoked_in: Some(file.clone()), ..Allowed::default() };
    let port = Port { allowed: allowed.clone(), ..authority.port() };
    let acceptor = Acceptor::new(&port).unwrap();
    let dialer = Dialer::new(&Caller { allowed, ..authority.caller(Some("eve")) }).unwrap();
    let passes = async || {
        let (dialled, accepted) = pipe().await;
        let (accepted, dialled) =
            tokio::join!(acceptor.accept(accepted), dialer.connect("127.0.0.1", dialled));
        (accepted.is_ok(), dialled.is_ok())
    };
    assert_eq!(passes().await, (true, true));
    fs::write(&file, "half a list").unwrap();
    assert_eq!(passes().await, (false, false));
    fs::remove_file(&file).unwrap();
    assert_eq!(passes().await, (false, false));
    revoke("nobody");
    assert_eq!(passes().await, (true, true));
    // The port's own key is being replaced too.
    fs::write(&port.pair.key, "half a key").unwrap();
    fs::write(&file, authority.revoking("eve").pem().unwrap()).unwrap();
    assert_eq!(passes().await, (false, true));
}

#[tokio::test]
async fn only_allowed_names_and_hosts_are_talked_to_either_way() {
    let authority = Authority::new();
    let allowed = Allowed { common_names: vec!["ada".into()], ..Allowed::default() };
    let port = Port { allowed: allowed.clone(), ..authority.port() };
    let (accepted, _) = meet(&port, &authority.caller(Some("ada"))).await;
    accepted.unwrap();
    let (accepted, _) = meet(&port, &authority.caller(Some("eve"))).await;
    assert!(why(accepted).contains("common name is eve"));

    let caller = Caller { allowed, ..authority.caller(Some("ada")) };
    let (_, dialled) = meet(&authority.port(), &caller).await;
    assert!(dialled.unwrap_err().contains("common name is server"));

    for (host, is_welcome) in [("localhost", true), ("elsewhere", false)] {
        let allowed = Allowed { hosts: vec![host.into()], ..Allowed::default() };
        let port = Port { allowed, ..authority.port() };
        let (accepted, _) = meet(&port, &authority.caller(Some("ada"))).await;
        assert_eq!(accepted.is_ok(), is_welcome, "{host}");
    }
}

#[tokio::test]
async fn a_server_that_nobody_trusted_has_signed_for_is_left_unless_anyone_is_trusted() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let port = Port { demands_certificate: false, ..stranger.port() };
    let (_, dialled) = meet(&port, &authority.caller(None)).await;
    assert!(dialled.unwrap_err().contains("no trusted authority has signed"));
    let trusting = Caller { authorities: Authorities::Anyone, ..authority.caller(None) };
    let (accepted, dialled) = meet(&port, &trusting).await;
    dialled.unwrap();
    accepted.unwrap();
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_by_who_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = ["127.0.0.1".to_string()];
    let pair = quorate_tls::self_signed::ensure(dir.path(), &hosts, 1).unwrap();
    let authority = Authority::new();
    let port = Port { pair: pair.clone(), demands_certificate: false, ..authority.port() };
    let caller = Caller { authorities: Authorities::File(pair.cert), ..authority.caller(None) };
    let (accepted, dialled) = meet(&port, &caller).await;
    dialled.unwrap();
    accepted.unwrap();
}

#[tokio::test]
async fn versions_that_have_nothing_in_common_do_not_meet() {
    let authority = Authority::new();
    let only = |version| Versions { min: version, max: version };
    let port = Port { versions: only(Version::Tls13), ..authority.port() };
    let old = Caller { versions: only(Version::Tls12), ..authority.caller(Some("ada")) };
    let (accepted, dialled) = meet(&port, &old).await;
    assert!(accepted.is_err() && dialled.is_err());
    let port = Port { versions: only(Version::Tls12), ..authority.port() };
    let (accepted, _) = meet(&port, &old).await;
    accepted.unwrap();
}

#[tokio::test]
async fn who_does_not_speak_tls_is_told_apart_either_way() {
    let authority = Authority::new();
    let acceptor = Acceptor::new(&authority.port()).unwrap();
    let (mut dialled, accepted) = pipe().await;
    dialled.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(matches!(acceptor.accept(accepted).await, Err(Refusal::NotTls(_))));

    let dialer = Dialer::new(&authority.caller(None)).unwrap();
    let (dialled, mut accepted) = pipe().await;
    accepted.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    let said = dialer.connect("127.0.0.1", dialled).await.unwrap_err().to_string();
    assert!(said.contains("does not speak TLS"), "{said}");
}

#[tokio::test]
async fn a_replaced_certificate_is_shown_without_a_restart() {
    let authority = Authority::new();
    let port = Port { demands_certificate: false, ..authority.port() };
    let acceptor = Acceptor::new(&port).unwrap();
    let named = |name: &str| Caller {
        allowed: Allowed { common_names: vec![name.into()], ..Allowed::default() },
        ..authority.caller(None)
    };
    let (old, new) = (Dialer::new(&named("server")).unwrap(), Dialer::new(&named("new")).unwrap());
    let is_shown = async |dialer: &Dialer| {
        let (dialled, accepted) = pipe().await;
        let (_, dialled) =
            tokio::join!(acceptor.accept(accepted), dialer.connect("127.0.0.1", dialled));
        dialled.is_ok()
    };
    assert!(is_shown(&old).await && !is_shown(&new).await);

    // The certificate first: for a moment its key is another's, and the old two are shown.
    let replacement = authority.pair("new");
    fs::rename(&replacement.cert, &port.pair.cert).unwrap();
    // Files are looked at once a second.
    let looked_at = Instant::now() + Duration::from_millis(1100);
    while Instant::now() < looked_at {
        assert!(is_shown(&old).await);
    }
    fs::rename(&replacement.key, &port.pair.key).unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    while !is_shown(&new).await {
        assert!(Instant::now() < deadline, "the new certificate is not shown");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_link_hands_over_everything_however_slow_the_other_side_is() {
    let authority = Authority::new();
    let (accepted, dialled) = meet(&authority.port(), &authority.caller(Some("ada"))).await;
    let (mut accepted, link) = (accepted.unwrap().stream, Link::of(dialled.unwrap()).unwrap());
    let sent: Vec<u8> = (0..8 << 20).map(|at: u32| (at / 7) as u8).collect();
    let writes = async {
        let mut rest = &sent[..];
        let mut has_waited = false;
        while !rest.is_empty() || link.try_flush().is_err() {
            match link.try_write(rest) {
                Ok(written) => rest = &rest[written..],
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    has_waited = true;
                    link.writable().await.unwrap();
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert!(has_waited, "the test is to be made larger");
    };
    let mut heard = vec![0; sent.len()];
    let (read, ()) = tokio::join!(accepted.read_exact(&mut heard), writes);
    read.unwrap();
    assert!(heard == sent);

    accepted.write_all(b"enough").await.unwrap();
    accepted.shutdown().await.unwrap();
    let mut buffer = BytesMut::new();
    loop {
        link.readable().await.unwrap();
        match link.try_read(&mut buffer) {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
        }
    }
    assert_eq!(&buffer[..], b"enough");
}

#[test]
fn what_is_wrong_with_a_file_is_said_with_its_name() {
    let authority = Authority::new();
    let port = authority.port();
    let refused = |port: Port| Acceptor::new(&port).expect_err("it was taken").to_string();
    let with = |cert: &Path, key: &Path| Port {
        pair: PairFiles { cert: cert.into(), key: key.into() },
        ..port.clone()
    };
    let missing = authority.file("missing.pem");
    let said = refused(with(&missing, &port.pair.key));
    assert!(said.contains("missing.pem") && said.contains("No such file"), "{said}");
    let said = refused(with(&port.pair.key, &port.pair.key));
    assert!(said.contains("server.key holds no certificate"), "{said}");
    let said = refused(with(&port.pair.cert, &port.pair.cert));
    assert!(said.contains("server.pem holds no private key"), "{said}");
    let other = authority.pair("other");
    let error = Acceptor::new(&with(&port.pair.cert, &other.key)).expect_err("it was taken");
    assert!(matches!(error, TlsError::OtherKey { .. }), "{error}");
    let empty = authority.file("empty.pem");
    fs::write(&empty, "").unwrap();
    let said = refused(Port { authorities: Authorities::File(empty), ..port.clone() });
    assert!(said.contains("empty.pem holds no certificate"), "{said}");
}

/// A file that `tests/openssl/make` has made.
fn openssl(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/openssl").join(name)
}

fn openssl_pair(name: &str) -> PairFiles {
    PairFiles { cert: openssl(&format!("{name}.pem")), key: openssl(&format!("{name}.key")) }
}

const BOTH: [Versions; 2] = [
    Versions { min: Version::Tls12, max: Version::Tls12 },
    Versions { min: Version::Tls13, max: Version::Tls13 },
];

#[tokio::test]
async fn one_self_signed_certificate_is_enough_for_both_sides_on_each_curve() {
    let authority = Authority::new();
    for name in ["self", "p521"] {
        for versions in BOTH {
            let (pair, authorities) =
                (openssl_pair(name), Authorities::File(openssl(&format!("{name}.pem"))));
            let port = Port {
                pair: pair.clone(),
                authorities: authorities.clone(),
                versions,
                ..authority.port()
            };
            let caller = Caller { pair: Some(pair), authorities, ..authority.caller(None) };
            let (accepted, dialled) = meet(&port, &caller).await;
            dialled.unwrap_or_else(|error| panic!("{name} {versions:?}: {error}"));
            assert_eq!(accepted.expect("it is trusted").common_name.as_deref(), Some(name));
        }
    }
}

#[tokio::test]
async fn a_client_may_have_a_certificate_of_version_1_or_an_authoritys_if_it_is_signed() {
    let authority = Authority::new();
    for (name, called) in [("v1", "ada"), ("sub", "sub")] {
        for versions in BOTH {
            let caller = Caller { pair: Some(openssl_pair(name)), ..authority.caller(None) };
            let trusting = Port {
                authorities: Authorities::File(openssl("ca.pem")),
                versions,
                ..authority.port()
            };
            let (accepted, _) = meet(&trusting, &caller).await;
            let accepted = accepted.unwrap_or_else(|why| panic!("{name} {versions:?}: {why:?}"));
            assert_eq!(accepted.common_name.as_deref(), Some(called));
            for stranger in [authority.authorities(), Authorities::File(openssl("self.pem"))] {
                let (accepted, _) =
                    meet(&Port { authorities: stranger, ..trusting.clone() }, &caller).await;
                assert!(accepted.is_err(), "{name} was let in by whom it is a stranger to");
            }
        }
    }
}

#[tokio::test]
async fn nobody_is_let_in_with_a_certificate_whose_key_is_anothers() {
    let authority = Authority::new();
    for versions in BOTH {
        let port = Port {
            authorities: Authorities::File(openssl("ca.pem")),
            versions,
            ..authority.port()
        };
        // The certificate is good, but at this version it is not compared with its key at the start.
        let pair = PairFiles { cert: openssl("v1.pem"), key: openssl("sub.key") };
        let caller = Caller { pair: Some(pair), ..authority.caller(None) };
        let (accepted, _) = meet(&port, &caller).await;
        assert!(accepted.is_err(), "{versions:?}");
    }
}

#[test]
fn a_key_is_read_in_each_form_and_one_with_a_password_is_refused_with_what_to_do() {
    let authority = Authority::new();
    let with = |pair: PairFiles| Acceptor::new(&Port { pair, ..authority.port() });
    with(openssl_pair("ecparam")).expect("the curve may stand before the key");
    with(PairFiles { key: openssl("no_public.key"), ..openssl_pair("ecparam") })
        .expect("the certificate has the other half");
    let of_self = |key: PathBuf| with(PairFiles { key, ..openssl_pair("self") });
    of_self(openssl("pkcs1.key")).expect("PKCS#1 is read");
    let pkcs1 = fs::read_to_string(openssl("pkcs1.key")).unwrap();
    for label in ["PRIVATE KEY", "ANY PRIVATE KEY"] {
        let key = authority.file("relabelled.key");
        let text = pkcs1.replace("RSA PRIVATE KEY", label).replace('\n', "\r\n");
        fs::write(&key, format!("some words before it\r\n{text}")).unwrap();
        of_self(key).unwrap_or_else(|error| panic!("{label}: {error}"));
    }
    let said = of_self(openssl("encrypted.key")).expect_err("it was taken").to_string();
    assert!(said.contains("encrypted.key") && said.contains("openssl pkey"), "{said}");
}

#[tokio::test]
async fn cipher_suites_of_tls_12_can_be_chosen_by_name() {
    let authority = Authority::new();
    let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect::<Vec<_>>();
    let known = names(&["TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "TLS_RSA_WITH_AES_128_CBC_SHA"]);
    let (suites, unknown) = CipherSuites::named(&known).expect("one is spoken");
    assert_eq!(unknown, ["TLS_RSA_WITH_AES_128_CBC_SHA"]);
    let port = Port { cipher_suites: suites, versions: BOTH[0], ..authority.port() };
    let (accepted, _) = meet(&port, &authority.caller(Some("ada"))).await;
    accepted.expect("they agree");
    // The certificate's key is one for ECDSA.
    let (suites, _) = CipherSuites::named(&names(&["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"]))
        .expect("it is spoken");
    let port = Port { cipher_suites: suites, ..port };
    let (accepted, _) = meet(&port, &authority.caller(Some("ada"))).await;
    assert!(accepted.is_err(), "they agreed on a suite that was not chosen");
    let said = CipherSuites::named(&known[1..]).expect_err("there is no such suite");
    assert!(said.contains("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), "{said}");
}
