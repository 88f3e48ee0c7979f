//! Kafka's wire format: messages, error codes and record batches.
//!
//! Requests and responses both encode and decode, so the crate serves a broker and a client. It does no I/O, reads no clock, and
//! knows nothing of topics or groups. No input makes it panic, or use more memory than the limits below allow.
//!
//! | open first | for |
//! |---|---|
//! | `api.rs` | the APIs and their versions |
//! | `messages/mod.rs` | how a message is declared |
//! | `batch/mod.rs` | the layout of a record batch |
//!
//! | input | limit |
//! |---|---|
//! | a decoded message | [`DECODED_BYTES_PER_BYTE`] times its size, plus [`DECODED_BYTES_BASE`] |
//! | the elements of a request | [`REQUEST_ELEMENTS_MAX`] |
//! | the records of a compressed batch | [`batch::INFLATED_BYTES_MAX`] |
//!
//! ```
//! use quorate_kafka_wire::messages::{HeartbeatRequest, HeartbeatResponse};
//! use quorate_kafka_wire::{Message, Request, RequestHeader, Response};
//!
//! let request = HeartbeatRequest { group_id: "billing".into(), ..Default::default() };
//! let frame = request.to_frame(4, 17, "example");
//!
//! // The first four bytes of a frame are its length.
//! let (header, body) = RequestHeader::decode(frame.slice(4..))?;
//! assert_eq!(HeartbeatRequest::decode(body, header.api_version)?, request);
//! let frame = HeartbeatResponse::default().to_frame(header.api_version, header.correlation_id);
//!
//! assert_eq!(HeartbeatResponse::from_frame(frame.slice(4..), 4)?.0, 17);
//! # Ok::<(), quorate_kafka_wire::DecodeError>(())
//! ```

mod api;
pub mod batch;
mod codec;
mod error_code;
mod frame;
pub mod messages;

pub use api::{AnyRequest, AnyResponse, ApiKey};
pub use codec::{
    DECODED_BYTES_BASE, DECODED_BYTES_PER_BYTE, DecodeError, REQUEST_ELEMENTS_MAX,
    STRING_BYTES_MAX, Uuid,
};
pub use error_code::ErrorCode;
pub use frame::{Message, REQUEST_BYTES_MAX, Request, RequestHeader, Response};
