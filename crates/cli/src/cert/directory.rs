//! The directory of a cluster's certificates. Each certificate `X.pem` has its key in `X.key`.
//!
//! | certificate | signed by | is shown |
//! |---|---|---|
//! | `node-NAME` | `ca` | by a node to its clients |
//! | `client-NAME` | `ca` | by a client, to log in |
//! | `peer-NAME` | `ca-peer` | by a node to its peers |
//!
//! The peer port has its own authority, so a client's certificate fails in the handshake there, whatever its name is.
//!
//! The file `issued.txt` has a copy of each of these certificates, so that one can be revoked after its own file is gone.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use quorate_tls::authority::{Authority, Issued, Usage};
use quorate_tls::{Certificate, PairFiles, Purpose};

use crate::error::CliError;
use crate::quoting::{self, shell_word};

pub(crate) const AUTHORITY_DAYS: u16 = 3650;
pub(crate) const CERTIFICATE_DAYS: u16 = 365;
/// The permissions of a file that only its owner may read.
pub(crate) const SECRET_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;
const RECORD: &str = "issued.txt";

/// A directory of certificates. Each method that writes returns lines that name the new files.
pub(crate) struct CertDirectory(pub(crate) PathBuf);

impl CertDirectory {
    pub(crate) fn authority(&self) -> PairFiles {
        self.pair("ca")
    }

    fn peer_authority(&self) -> PairFiles {
        self.pair("ca-peer")
    }

    /// A node's files for its client ports, and for its peer port.
    pub(crate) fn node(&self, name: &str) -> [PairFiles; 2] {
        [self.pair(&format!("node-{name}")), self.pair(&format!("peer-{name}"))]
    }

    pub(crate) fn client(&self, name: &str) -> PairFiles {
        self.pair(&format!("client-{name}"))
    }

    fn pair(&self, stem: &str) -> PairFiles {
        PairFiles {
            cert: self.0.join(format!("{stem}.pem")),
            key: self.0.join(format!("{stem}.key")),
        }
    }

    /// The flags of `quorate serve` that use a node's certificates.
    pub(crate) fn node_flags(&self, name: &str) -> Vec<String> {
        let [node, peer] = self.node(name);
        vec![
            flag("cert-file", &node.cert),
            flag("key-file", &node.key),
            flag("trusted-ca-file", &self.authority().cert),
            flag("peer-cert-file", &peer.cert),
            flag("peer-key-file", &peer.key),
            flag("peer-trusted-ca-file", &self.peer_authority().cert),
            "--client-cert-auth".into(),
            "--client-cert-optional".into(),
        ]
    }

    pub(super) fn client_flags(&self, name: &str) -> Vec<String> {
        let PairFiles { cert, key } = self.client(name);
        vec![flag("cacert", &self.authority().cert), flag("cert", &cert), flag("key", &key)]
    }

    /// Creates both authorities, and the directory if it is missing. An authority is never replaced.
    pub(crate) fn create_authorities(&self, days: u16) -> Result<String, CliError> {
        let pairs = [self.authority(), self.peer_authority()];
        refuse_existing(&pairs, "give another --dir for a new authority")?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.map_err(|error| CliError::File {
            action: "create",
            path: self.0.clone(),
            error,
        })?;
        let create = || Authority::create(days).map_err(CliError::not_done);
        save(&pairs, &[create()?, create()?], false)
    }

    pub(crate) fn issue_node(
        &self,
        name: &str,
        hosts: &[String],
        days: u16,
        replaces: bool,
    ) -> Result<String, CliError> {
        let node = self.issue(&self.authority(), name, Usage::Server(hosts), days)?;
        let peer = self.issue(&self.peer_authority(), name, Usage::Peer(hosts), days)?;
        self.record_and_save(&self.node(name), &[node, peer], replaces)
    }

    pub(crate) fn issue_client(
        &self,
        name: &str,
        days: u16,
        replaces: bool,
    ) -> Result<String, CliError> {
        let issued = self.issue(&self.authority(), name, Usage::Client, days)?;
        self.record_and_save(&[self.client(name)], &[issued], replaces)
    }

    /// The certificates of nodes and clients in the record, oldest first, and then those that only have a file. Each comes with
    /// the file that still holds it.
    pub(super) fn issued(&self) -> Result<Vec<(Certificate, Option<PathBuf>)>, CliError> {
        let failed = |error| CliError::File { action: "read", path: self.0.clone(), error };
        let (record, mut all) = (self.0.join(RECORD), Vec::new());
        if record.metadata().is_ok_and(|it| it.len() > 0) {
            let recorded = Certificate::read_all(&record).map_err(CliError::not_done)?;
            all.extend(recorded.into_iter().map(|it| (it, None)));
        }
        for entry in self.0.read_dir().map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let Some(found) = first_in(&path).filter(|it| it.purpose() != Purpose::Authority)
            else {
                continue;
            };
            match all.iter_mut().find(|(known, _)| *known == found) {
                Some((_, file)) => *file = Some(path),
                None => all.push((found, Some(path))),
            }
        }
        Ok(all)
    }

    /// A certificate is recorded before its file is written, and before that file is replaced.
    fn record_and_save(
        &self,
        pairs: &[PairFiles],
        issued: &[Issued],
        replaces: bool,
    ) -> Result<String, CliError> {
        if !replaces {
            refuse_existing(pairs, "add --replace to renew the certificate")?;
        }
        let path = self.0.join(RECORD);
        let record = || -> io::Result<()> {
            let mut file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
            let recorded = io::read_to_string(&file)?;
            // Earlier versions kept no record.
            let old = pairs.iter().filter(|it| first_in(&it.cert).is_some());
            let old = old.filter_map(|it| std::fs::read_to_string(&it.cert).ok());
            let old = old.filter(|it| !recorded.contains(it) && !it.contains("PRIVATE KEY"));
            let text = String::from_iter(
                old.chain(issued.iter().map(|it| it.certificate.clone())).map(|it| it + "\n"),
            );
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        record().map_err(|error| CliError::File { action: "write", path: path.clone(), error })?;
        save(pairs, issued, replaces)
    }

    fn issue(
        &self,
        authority: &PairFiles,
        name: &str,
        usage: Usage<'_>,
        days: u16,
    ) -> Result<Issued, CliError> {
        if matches!(authority.cert.try_exists(), Ok(false)) {
            return Err(CliError::NotDone(format!(
                "{} is missing; name its directory with --dir, or run: quorate cert authority --dir {}",
                quoting::path(&authority.cert),
                shell_word(&self.0.to_string_lossy())
            )));
        }
        Authority::load(authority)
            .and_then(|it| it.issue(name, usage, days))
            .map_err(CliError::not_done)
    }
}

/// Writes a file whole and durably. It never has wider permissions than `mode`, and a link in its place is not followed.
pub(crate) fn write_file(
    path: &Path,
    text: &str,
    mode: u32,
    replaces: bool,
) -> Result<(), CliError> {
    let write = || -> io::Result<()> {
        let dir = path.parent().unwrap_or(path);
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(text.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        if replaces {
            file.persist(path)?;
        } else {
            file.persist_noclobber(path)?;
        }
        File::open(dir)?.sync_all()
    };
    write().map_err(|error| CliError::File { action: "write", path: path.into(), error })
}

fn save(pairs: &[PairFiles], issued: &[Issued], replaces: bool) -> Result<String, CliError> {
    let mut lines = String::new();
    for (PairFiles { cert, key }, issued) in pairs.iter().zip(issued) {
        write_file(key, &issued.key, SECRET_MODE, replaces)?;
        write_file(cert, &issued.certificate, PUBLIC_MODE, replaces)?;
        let (cert, key) = (quoting::path(cert), quoting::path(key));
        lines.push_str(&format!("Wrote {cert} and {key}, valid until {}.\n", issued.expires_on));
    }
    Ok(lines)
}

/// The certificate in a file with the name `X.pem`.
fn first_in(path: &Path) -> Option<Certificate> {
    let is_pem = path.extension().is_some_and(|it| it == "pem") && path.is_file();
    is_pem.then(|| Certificate::read_all(path))?.ok()?.into_iter().next()
}

fn refuse_existing(pairs: &[PairFiles], advice: &str) -> Result<(), CliError> {
    let mut paths = pairs.iter().flat_map(|pair| [&pair.cert, &pair.key]);
    let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) else { return Ok(()) };
    Err(CliError::NotDone(format!(
        "{} exists, so nothing was written; {advice}",
        quoting::path(path)
    )))
}

fn flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}
