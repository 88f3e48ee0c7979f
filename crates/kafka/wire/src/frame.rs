//! Frames and their headers. A frame on the wire is a length of four bytes, a header, and a message.

use bytes::Bytes;

use crate::codec::{Field, REQUEST_ELEMENTS_MAX, Reader, Writer};
use crate::{ApiKey, DecodeError};

/// The longest request: the default of Kafka's `socket.request.max.bytes`, which clients assume.
pub const REQUEST_BYTES_MAX: usize = 100 << 20;

/// What precedes every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API's number, which may be unknown: see [`ApiKey::from_code`].
    pub api_key: i16,
    /// The version of the request and of its response.
    pub api_version: i16,
    /// The client's number for the request, which the response repeats.
    pub correlation_id: i32,
    /// The name that the client gives itself.
    pub client_id: Option<String>,
}

/// A request or a response.
pub trait Message: Sized + Default {
    /// The API that the message belongs to.
    const KEY: ApiKey;

    /// Decodes the bytes that follow the header. Fields of the type [`Bytes`] share the memory of `body`.
    ///
    /// Unknown tagged fields and bytes after the message are ignored, as Kafka ignores them.
    ///
    /// # Errors
    /// If the version is unknown, or the bytes are malformed or would take too much memory.
    fn decode(body: Bytes, version: i16) -> Result<Self, DecodeError>;

    /// Appends the message without a header. `version` must be one of [`ApiKey::versions`].
    ///
    /// Fields that the version lacks are omitted. Strings are cut at [`STRING_BYTES_MAX`](crate::STRING_BYTES_MAX).
    fn encode(&self, version: i16, output: &mut Vec<u8>);
}

/// A message from a client.
pub trait Request: Message {
    /// The broker's answer.
    type Response: Response;

    /// The whole frame, with its length.
    fn to_frame(&self, version: i16, correlation_id: i32, client_id: &str) -> Bytes {
        framed(|output| {
            // The client id never has a compact length.
            let writer = &mut Writer::new(output, version, false);
            Self::KEY.code().write(writer);
            version.write(writer);
            correlation_id.write(writer);
            client_id.to_owned().write(writer);
            if Self::KEY.is_flexible(version) {
                output.push(NO_TAGS);
            }
            self.encode(version, output);
        })
    }
}

/// A message from a broker.
pub trait Response: Message {
    /// Sets `throttle_time_ms`, if the response has that field.
    fn set_throttle_time_ms(&mut self, _: i32) {}

    /// The whole frame, with its length.
    fn to_frame(&self, version: i16, correlation_id: i32) -> Bytes {
        framed(|output| {
            output.extend_from_slice(&correlation_id.to_be_bytes());
            if response_header_has_tags(Self::KEY, version) {
                output.push(NO_TAGS);
            }
            self.encode(version, output);
        })
    }

    /// Decodes a frame without its length. Returns the correlation id and the response.
    ///
    /// # Errors
    /// As [`Message::decode`].
    fn from_frame(frame: Bytes, version: i16) -> Result<(i32, Self), DecodeError> {
        let mut reader = Reader::new(
            frame,
            version,
            response_header_has_tags(Self::KEY, version),
            REQUEST_ELEMENTS_MAX,
        );
        let correlation_id = i32::read(&mut reader)?;
        Ok((correlation_id, Self::decode(reader.after_tags()?, version)?))
    }
}

impl RequestHeader {
    /// Splits a frame without its length into the header and the body.
    ///
    /// An unknown API or version is no error here, so that the caller can answer it. Its body has no meaning.
    ///
    /// # Errors
    /// If the header is malformed.
    pub fn decode(frame: Bytes) -> Result<(Self, Bytes), DecodeError> {
        let mut reader = Reader::new(frame, 0, false, REQUEST_ELEMENTS_MAX);
        let header = Self {
            api_key: Field::read(&mut reader)?,
            api_version: Field::read(&mut reader)?,
            correlation_id: Field::read(&mut reader)?,
            client_id: Field::read(&mut reader)?,
        };
        let version = header.api_version;
        reader.flexible = ApiKey::from_code(header.api_key)
            .is_some_and(|key| key.versions().contains(&version) && key.is_flexible(version));
        Ok((header, reader.after_tags()?))
    }
}

const NO_TAGS: u8 = 0;

/// A client must read the header of an ApiVersions response before it knows the response's version.
fn response_header_has_tags(key: ApiKey, version: i16) -> bool {
    key != ApiKey::ApiVersions && key.is_flexible(version)
}

fn framed(write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut output = Vec::with_capacity(128);
    output.extend_from_slice(&[0; 4]);
    write(&mut output);
    let length = (output.len() - 4) as u32;
    output[..4].copy_from_slice(&length.to_be_bytes());
    output.into()
}
