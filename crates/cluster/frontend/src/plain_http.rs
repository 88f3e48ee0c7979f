//! HTTP responses whose whole body is known.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

/// The content type of plain text.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// A response with this status, content type and body.
pub fn text<B: From<Bytes>>(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<B> {
    let mut response = Response::new(B::from(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
