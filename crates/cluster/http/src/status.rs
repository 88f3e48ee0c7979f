//! Encodes the status of a call: as gRPC's trailers, or as JSON.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use quorate_frontend::plain_http::text;
use serde::Serialize;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status};

/// The trailer that names the limit which a refused call has met.
const LIMIT: &str = "quorate-limit";

/// The body of a failed call in etcd's gateway. Only etcd 3.5 and earlier have `error`, and their clients read it.
#[derive(Serialize)]
struct JsonError<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<&'a str>,
}

/// The same status, which names a limit. Its message stays, because clients compare that with the texts that they know.
pub fn with_limit(mut status: Status, limit: &str) -> Status {
    if let Ok(limit) = limit.parse::<AsciiMetadataValue>() {
        status.metadata_mut().insert(LIMIT, limit);
    }
    status
}

fn limit_of(status: &Status) -> Option<&str> {
    status.metadata().get(LIMIT)?.to_str().ok()
}

/// The trailers with the outcome of a call. Only the bytes that gRPC requires are percent-encoded, as in etcd: people and
/// scripts read the message.
pub fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from(status.code() as i32));
    if !status.message().is_empty() {
        let encoded = status.message().bytes().map(|byte| match byte {
            b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        });
        let message = HeaderValue::try_from(encoded.collect::<String>());
        trailers.insert("grpc-message", message.expect("what a header can't hold is encoded"));
        if let Some(Ok(limit)) = limit_of(status).map(HeaderValue::from_str) {
            trailers.insert(LIMIT, limit);
        }
    }
    trailers
}

/// The response to a failed call in JSON.
pub fn json_error<B: From<Bytes>>(status: &Status) -> Response<B> {
    let message = status.message();
    let error =
        JsonError { error: message, code: status.code() as i32, message, limit: limit_of(status) };
    let json = serde_json::to_vec(&error).expect("text and a number make JSON");
    text(http_status(status.code()), "application/json", json)
}

/// The HTTP status for each of gRPC's codes, as the gateway of etcd 3.5 chooses it.
pub fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
