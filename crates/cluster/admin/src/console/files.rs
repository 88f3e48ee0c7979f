//! The files of the console's page.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use quorate_frontend::plain_http::text;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, type and content of each file.
const FILES: [(&str, &str, &str); 5] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/console/console.css", "text/css; charset=utf-8", include_str!("page/console.css")),
    ("/console/console.js", SCRIPT, include_str!("page/console.js")),
    ("/console/cluster.js", SCRIPT, include_str!("page/cluster.js")),
    ("/console/draw.js", SCRIPT, include_str!("page/draw.js")),
];

/// The page runs only its own scripts, and is shown in no frame. It connects to all members.
const POLICY: &str = "default-src 'self'; img-src data:; connect-src http: https:; \
                      base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// The file at a path, if the console has one there.
pub(crate) fn file(path: &str) -> Option<Response<Bytes>> {
    let (_, kind, content) = FILES.iter().find(|(at, ..)| *at == path)?;
    let mut response = text(StatusCode::OK, kind, *content);
    let headers = response.headers_mut();
    // A node of another version has other files.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Some(response)
}
