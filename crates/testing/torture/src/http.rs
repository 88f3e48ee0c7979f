//! Plain HTTP: GET for probes and metrics, POST for the JSON gateway, PUT and DELETE for Consul's keys.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

pub use quorate_http_client::Answer;
use quorate_http_client::TextClient;

/// Asks for `path`. An answer that does not come within the given time, or is none of HTTP, is an error.
pub async fn get(address: SocketAddr, path: &str, within: Duration) -> io::Result<Answer> {
    ask(address, "GET", path, "", within).await
}

/// Sends `body` to `path`; otherwise as [`get`].
pub async fn post(
    address: SocketAddr,
    path: &str,
    body: &str,
    within: Duration,
) -> io::Result<Answer> {
    ask(address, "POST", path, body, within).await
}

/// As [`post`], with the method PUT.
pub(crate) async fn put(
    address: SocketAddr,
    path: &str,
    body: &str,
    within: Duration,
) -> io::Result<Answer> {
    ask(address, "PUT", path, body, within).await
}

/// As [`get`], with the method DELETE.
pub(crate) async fn delete(
    address: SocketAddr,
    path: &str,
    within: Duration,
) -> io::Result<Answer> {
    ask(address, "DELETE", path, "", within).await
}

async fn ask(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
    within: Duration,
) -> io::Result<Answer> {
    let address = &address.to_string();
    let client = TextClient { address, dialer: None, within, body_bytes_max: usize::MAX };
    client.call(method, path, body).await
}
