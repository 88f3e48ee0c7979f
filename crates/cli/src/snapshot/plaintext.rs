//! Reads and writes the bytes of a backup whose file may be encrypted. No decrypted copy of such a file reaches the disk.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::Path;
use std::rc::Rc;

use quorate_age::{Decryptor, Encryptor, Identity, Recipient};

use crate::error::CliError;
use crate::quoting;

/// An open backup. Each clone has its own position for [`Read`].
#[derive(Clone)]
pub(super) struct Plaintext {
    file: Rc<File>,
    decryptor: Option<Rc<RefCell<Decryptor>>>,
    position: u64,
}

/// A backup that is being saved.
pub(super) struct PlaintextWriter {
    file: File,
    encryptor: Option<Encryptor>,
    /// Encrypted bytes that are not in the file yet.
    pending: Vec<u8>,
}

impl Plaintext {
    fn new(file: File, decryptor: Option<Decryptor>) -> Self {
        Self {
            file: Rc::new(file),
            decryptor: decryptor.map(|it| Rc::new(RefCell::new(it))),
            position: 0,
        }
    }

    pub(super) fn open(path: &Path, identities: &[Identity]) -> Result<Self, CliError> {
        let failed = |error| CliError::File { action: "read", path: path.into(), error };
        let refused = |why: &str| CliError::NotDone(format!("{}: {why}", quoting::path(path)));
        let file = File::open(path).map_err(failed)?;
        if file.metadata().is_ok_and(|it| it.file_type().is_fifo()) {
            return Err(refused("it is a pipe; copy the backup into a regular file first"));
        }
        let mut start = [0; 32];
        // The check of the backup reports a file that is too short or unreadable.
        if file.read_exact_at(&mut start, 0).is_err() || !quorate_age::is_encrypted(&start) {
            if !identities.is_empty() {
                eprintln!("warning: {} is not encrypted", quoting::path(path));
            }
            return Ok(Self::new(file, None));
        }
        if identities.is_empty() {
            return Err(refused(
                "it is encrypted; name the file of its private key with --identity",
            ));
        }
        let file_bytes = file.metadata().map_err(failed)?.len();
        let opened =
            Decryptor::open(identities, &|buffer, at| file.read_exact_at(buffer, at), file_bytes);
        Ok(Self::new(file, Some(opened.map_err(|error| refused(&error.to_string()))?)))
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.decryptor.is_some()
    }

    pub(super) fn total_bytes(&self) -> io::Result<u64> {
        match &self.decryptor {
            Some(decryptor) => Ok(decryptor.borrow().data_bytes()),
            None => Ok(self.file.metadata()?.len()),
        }
    }
}

impl Read for Plaintext {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = match &self.decryptor {
            Some(decryptor) => decryptor
                .borrow_mut()
                .read_at(&|chunk, at| self.file.read_exact_at(chunk, at), buffer, self.position)
                .map_err(io::Error::other)?,
            None => FileExt::read_at(&*self.file, buffer, self.position)?,
        };
        self.position += count as u64;
        Ok(count)
    }
}

impl quorate_bolt::ReadAt for Plaintext {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let mut reader = Self { position, ..self.clone() };
        reader.read_exact(buffer)
    }
}

impl PlaintextWriter {
    /// Without recipients, the file is not encrypted.
    pub(super) fn new(file: File, recipients: &[Recipient]) -> Result<Self, CliError> {
        let mut pending = Vec::new();
        let encryptor = (!recipients.is_empty()).then(|| Encryptor::new(recipients, &mut pending));
        Ok(Self { file, encryptor: encryptor.transpose().map_err(CliError::not_done)?, pending })
    }

    pub(super) fn append(&mut self, data: &[u8]) -> io::Result<()> {
        let Some(encryptor) = &mut self.encryptor else { return self.file.write_all(data) };
        encryptor.update(data, &mut self.pending);
        self.file.write_all(&self.pending)?;
        self.pending.clear();
        Ok(())
    }

    /// Makes the file durable, and returns a reader of it.
    pub(super) fn finish(self) -> io::Result<Plaintext> {
        let Self { mut file, encryptor, mut pending } = self;
        let decryptor = encryptor.map(|it| it.finish(&mut pending));
        file.write_all(&pending)?;
        file.sync_all()?;
        Ok(Plaintext::new(file, decryptor))
    }
}
