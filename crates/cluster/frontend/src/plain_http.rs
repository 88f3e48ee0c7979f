//! HTTP responses whose whole body is known, and APIs that consist of them.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};

use crate::certificate_names::CertificateNames;
use crate::connections::ClientConnection;

/// The content type of plain text.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// What [`HttpApi::respond`] returns.
pub type Responding<'a> = Pin<Box<dyn Future<Output = Response<Bytes>> + Send + 'a>>;

/// An API on the HTTP port that takes and gives whole bodies.
pub trait HttpApi: Debug + Send + Sync {
    /// The beginning of its paths.
    fn prefix(&self) -> &'static str;

    /// The longest body of a request, in bytes.
    fn body_bytes_max(&self) -> usize;

    /// Whether a request keeps something alive. Its connection may take one of the last places on a full port.
    fn is_urgent(&self, head: &Parts) -> bool;

    /// Answers a request, or one whose body was refused with this status and reason. The future is dropped if the client leaves.
    fn respond(&self, request: Result<HttpRequest, (StatusCode, String)>) -> Responding<'_>;
}

/// A request that has arrived whole.
pub struct HttpRequest {
    /// Its method, URL and headers.
    pub head: Parts,
    /// Its body.
    pub body: Bytes,
    /// The client's connection.
    pub connection: Arc<ClientConnection>,
    /// The user that the client's certificate logs in.
    pub certified_user: Option<Arc<CertificateNames>>,
    /// Whether a browser has sent it for a page whose origin `--cors` does not name. That includes the node's own origin, which a
    /// page can take over by DNS rebinding.
    pub is_from_page: bool,
}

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
