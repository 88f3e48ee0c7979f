//! When the certificates of one side of a connection expire.

use std::path::Path;
use std::time::SystemTime;

use crate::key_files::{Decoder, Decoders};
use crate::options::{Authorities, PairFiles};
use crate::{key_files, x509};

/// The times after which handshakes may fail. A time is `None` if there is no such file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The earliest expiry in the chain that this side shows.
    pub certificate: Option<SystemTime>,
    /// The earliest expiry among the authorities that this side trusts.
    pub authority: Option<SystemTime>,
}

impl Expiry {
    pub(crate) fn read(
        pair: Option<&PairFiles>,
        authorities: &Authorities,
        decoders: Option<&Decoders>,
    ) -> Self {
        let authority = match authorities {
            Authorities::File(path) => Expiry::of_decoded(path, decoders.map(|it| &it.authorities)),
            Authorities::System | Authorities::Anyone => None,
        };
        let certificate =
            pair.and_then(|pair| Expiry::of_decoded(&pair.cert, decoders.map(|it| &it.pair)));
        Expiry { certificate, authority }
    }

    /// The earliest expiry among the certificates in a regular file, if it can be read.
    pub fn of_file(path: &Path) -> Option<SystemTime> {
        Expiry::of_decoded(path, None)
    }

    fn of_decoded(path: &Path, decoder: Option<&Decoder>) -> Option<SystemTime> {
        // A pipe can be read only once.
        let found =
            path.is_file().then(|| key_files::certificates(path, "certificate", decoder))?.ok()?;
        found.iter().filter_map(|certificate| x509::not_after(certificate)).min()
    }
}
