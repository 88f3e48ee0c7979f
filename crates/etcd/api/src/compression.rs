//! Decompresses the messages of clients. The header `grpc-encoding` names the method.
//!
//! Answers are never compressed. Every client accepts that, and it saves the node's processor for other work.

use std::io::Read;

use bytes::Bytes;
use flate2::read::{MultiGzDecoder, ZlibDecoder};

use crate::error::Error;

/// The value of `grpc-accept-encoding`, for a client that compresses with another method.
pub(crate) const ACCEPTED: &str = "identity,deflate,gzip";

/// How the compressed messages of a call are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Not at all.
    #[default]
    Identity,
    /// gzip, which most clients use.
    Gzip,
    /// zlib's format, which gRPC's C library and Node.js offer too.
    Deflate,
    /// With a method that this server doesn't know.
    Unknown,
}

impl Encoding {
    /// The encoding that a `grpc-encoding` header names. Without the header, messages are plain.
    pub(crate) fn named(name: Option<&[u8]>) -> Self {
        match name {
            None | Some(b"identity") => Encoding::Identity,
            Some(b"gzip") => Encoding::Gzip,
            Some(b"deflate") => Encoding::Deflate,
            Some(_) => Encoding::Unknown,
        }
    }

    /// Decompresses a message.
    ///
    /// # Errors
    /// If the result is longer than `bytes_max`, or the message is damaged.
    pub(crate) fn decompress(self, compressed: &[u8], bytes_max: usize) -> Result<Bytes, Error> {
        match self {
            Encoding::Gzip => read_all(MultiGzDecoder::new(compressed), bytes_max),
            Encoding::Deflate => read_all(ZlibDecoder::new(compressed), bytes_max),
            Encoding::Identity => {
                Err(Error::Framing("it is compressed, but there is no grpc-encoding header"))
            }
            Encoding::Unknown => Err(Error::UnknownEncoding),
        }
    }
}

fn read_all(decoder: impl Read, bytes_max: usize) -> Result<Bytes, Error> {
    let mut message = Vec::new();
    // A few compressed bytes may expand to gigabytes. So read at most one byte more than allowed.
    let read = decoder.take(bytes_max as u64 + 1).read_to_end(&mut message);
    read.map_err(|error| Error::BadCompression(error.to_string()))?;
    if message.len() > bytes_max {
        return Err(Error::MessageTooLarge { bytes: message.len(), bytes_max });
    }
    Ok(message.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};

    use super::*;

    fn gzip(message: &[u8]) -> Vec<u8> {
        let mut packed = GzEncoder::new(Vec::new(), Compression::best());
        packed.write_all(message).expect("memory takes it");
        packed.finish().expect("memory takes it")
    }

    #[test]
    fn each_way_that_clients_have_is_read() {
        let mut deflated = ZlibEncoder::new(Vec::new(), Compression::best());
        deflated.write_all(b"hello").expect("memory takes it");
        let deflated = deflated.finish().expect("memory takes it");
        assert_eq!(Encoding::Gzip.decompress(&gzip(b"hello"), 5).expect("it is gzip"), "hello");
        assert_eq!(Encoding::Deflate.decompress(&deflated, 5).expect("it is zlib"), "hello");
    }

    #[test]
    fn a_short_message_that_stands_for_a_long_one_is_refused() {
        let packed = gzip(&vec![0; 1 << 20]);
        assert!(packed.len() < 2048, "{}", packed.len());
        let refused = Encoding::Gzip.decompress(&packed, 4096);
        assert!(matches!(refused, Err(Error::MessageTooLarge { bytes: 4097, bytes_max: 4096 })));
    }

    #[test]
    fn what_is_cut_short_or_packed_otherwise_is_refused() {
        let packed = gzip(b"hello");
        for cut in 0..packed.len() {
            let refused = Encoding::Gzip.decompress(&packed[..cut], 100);
            assert!(matches!(refused, Err(Error::BadCompression(_))), "{cut}: {refused:?}");
        }
        assert!(matches!(
            Encoding::Deflate.decompress(&packed, 100),
            Err(Error::BadCompression(_))
        ));
        assert!(matches!(Encoding::Unknown.decompress(&packed, 100), Err(Error::UnknownEncoding)));
        assert!(matches!(Encoding::Identity.decompress(&packed, 100), Err(Error::Framing(_))));
    }
}
