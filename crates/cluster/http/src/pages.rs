//! Which requests of web pages the HTTP port accepts.
//!
//! Any page can make its reader's browser send requests to any address that the browser can reach, including this node. The
//! browser adds the origin of the page. As in etcd, pages of all origins are served unless `--cors` lists the allowed ones.
//! An attacker can also point the host name of a page to this node's address after the page was loaded ("DNS rebinding").
//! Then the request is not cross-origin, but its `Host` header still has the page's host: `--host-whitelist` lists the
//! allowed ones.
//!
//! As in etcd, hosts are not checked in TLS, where the certificate has to be valid for them, nor for gRPC over HTTP/2, which
//! pages can't use without TLS.
//!
//! Departure: a request from a page whose origin `--cors` does not list is refused. etcd executes it, and only prevents the
//! page from reading the answer.

use std::net::IpAddr;
use std::ops::ControlFlow;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, Response, StatusCode};
use quorate_frontend::plain_http::{TEXT, text};
use quorate_tls::LogThrottle;

use crate::{HttpConfig, ResponseBody};

/// The entry that allows any host, or any origin.
const ANY: &str = "*";

/// The methods and headers that the pages of an allowed origin may use.
const ALLOWED: [(HeaderName, &str); 2] = [
    (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
    (header::ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
];

/// Answers forbidden requests and CORS preflights. For other requests, returns the origin that may read the response.
pub(crate) fn admit(
    config: &HttpConfig,
    log_throttle: &LogThrottle,
    head: &Parts,
    is_tls: bool,
) -> ControlFlow<Response<ResponseBody>, Option<HeaderValue>> {
    let called = called(head);
    let host = host(&called);
    if !is_tls && !is_listed(&config.host_whitelist, host) {
        // One line for all hosts: strangers choose them, and must not fill what is remembered.
        if log_throttle.is_news("host") {
            tracing::warn!(
                host,
                "refused an HTTP request that calls this node by a host that --host-whitelist lacks"
            );
        }
        let why = format!(
            "etcd received your request, but the Host header was unrecognized: {host:?}. Call the node by a host that it \
             knows, use TLS, or add this one to its --host-whitelist.\n"
        );
        return ControlFlow::Break(text(StatusCode::MISDIRECTED_REQUEST, TEXT, why));
    }
    let allowed = if allows_all(config) {
        Some(HeaderValue::from_static(ANY))
    } else {
        named_origin(config, head)
    };
    // A WebSocket is opened by a GET, but the messages over it may change data.
    let is_safe = head.method.is_safe() && !asks_for_websocket(&head.headers);
    match allowed {
        // OPTIONS succeeds for every path: load balancers use it as a health check.
        allowed if head.method == Method::OPTIONS => {
            let mut response = Response::new(ResponseBody::default());
            label(config, &mut response, allowed);
            ControlFlow::Break(response)
        }
        None if !is_safe && is_cross_origin(&head.headers, &called) => {
            let why = "a page of another origin has sent this request; --cors names the origins that may\n";
            ControlFlow::Break(text(StatusCode::FORBIDDEN, TEXT, why))
        }
        allowed => ControlFlow::Continue(allowed),
    }
}

/// Whether a page of another origin has sent a request, and `--cors` does not list that origin. A browser sends the user's
/// certificate with such a request without asking, so the certificate must not log the user in.
pub fn is_from_unlisted_origin(config: &HttpConfig, head: &Parts) -> bool {
    named_origin(config, head).is_none() && is_cross_origin(&head.headers, &called(head))
}

/// The origin of the page that has sent a request, if `--cors` lists it by name.
pub(crate) fn named_origin(config: &HttpConfig, head: &Parts) -> Option<HeaderValue> {
    let origin = head.headers.get(header::ORIGIN);
    origin.filter(|origin| config.cors.iter().any(|known| **origin == *known)).cloned()
}

/// The host of the page that has sent a request, if another site may have pointed that name to this node. No site can do so
/// with an address or a local name, nor in TLS.
pub fn rebindable_host<'a>(config: &HttpConfig, head: &'a Parts) -> Option<&'a str> {
    let name = plain_host(head.headers.get(header::ORIGIN)?.to_str().ok()?)?;
    let is_local = !name.contains('.') || name.ends_with(".localhost");
    let is_named = config.host_whitelist.iter().any(|known| known.eq_ignore_ascii_case(name))
        || named_origin(config, head).is_some();
    (!is_local && !is_named && name.parse::<IpAddr>().is_err()).then_some(name)
}

/// The host of a URL without TLS and without a path.
pub fn plain_host(url: &str) -> Option<&str> {
    url.strip_prefix("http://").map(host)
}

fn allows_all(config: &HttpConfig) -> bool {
    config.cors.is_empty() || config.cors.iter().any(|known| known == ANY)
}

/// Tells a browser whose pages may read the answer, if any may, and caches that those of others may not.
pub(crate) fn label(
    config: &HttpConfig,
    response: &mut Response<ResponseBody>,
    allowed: Option<HeaderValue>,
) {
    let headers = response.headers_mut();
    if !allows_all(config) {
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }
    let Some(origin) = allowed else { return };
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.extend(ALLOWED.map(|(name, value)| (name, HeaderValue::from_static(value))));
}

/// Whether a browser says that a page of another origin has sent a request to `called`, which is `HOST:PORT`.
///
/// Browsers say so in `Sec-Fetch-Site`, though only to hosts that they trust. To others they name the page's origin if the
/// request could change something. Programs that are no browsers say neither.
pub fn is_cross_origin(headers: &HeaderMap, called: &str) -> bool {
    let said = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (said("sec-fetch-site"), said("origin")) {
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => origin.split_once("://").is_none_or(|(_, host)| host != called),
        (None, None) => false,
    }
}

/// `HOST:PORT`, or only the host, as the client calls this node.
fn called(head: &Parts) -> String {
    let header = || head.headers.get(header::HOST)?.to_str().ok();
    head.uri.authority().map(Authority::as_str).or_else(header).unwrap_or_default().into()
}

/// The host without the port; an IPv6 address without its brackets.
fn host(called: &str) -> &str {
    if let Some(address) = called.strip_prefix('[') {
        return address.split_once(']').map_or(called, |(address, _)| address);
    }
    called.split_once(':').map_or(called, |(host, _)| host)
}

/// An empty list allows all, as in etcd.
fn is_listed(hosts: &[String], host: &str) -> bool {
    hosts.is_empty() || hosts.iter().any(|known| known == ANY || known.eq_ignore_ascii_case(host))
}

/// Whether a request asks for a WebSocket.
pub(crate) fn asks_for_websocket(headers: &HeaderMap) -> bool {
    let says = |name: HeaderName, word: &str| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|said| said.trim().eq_ignore_ascii_case(word))
    };
    says(header::CONNECTION, "upgrade") && says(header::UPGRADE, "websocket")
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn config(hosts: &[&str], cors: &[&str]) -> HttpConfig {
        let list = |words: &[&str]| words.iter().map(|word| word.to_string()).collect();
        HttpConfig { host_whitelist: list(hosts), cors: list(cors), ..HttpConfig::default() }
    }

    fn status(config: &HttpConfig, is_tls: bool, method: &str, headers: &[(&str, &str)]) -> u16 {
        let mut request = Request::builder().method(method).uri("/v3/kv/put");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (head, ()) = request.body(()).expect("it is a request").into_parts();
        match admit(config, &LogThrottle::default(), &head, is_tls) {
            ControlFlow::Break(answer) => answer.status().as_u16(),
            ControlFlow::Continue(_) => 0,
        }
    }

    #[test]
    fn a_host_that_is_not_listed_is_misdirected_without_tls() {
        let listed = config(&["db.example", "::1"], &[]);
        for (host, expected) in [
            ("db.example:2379", 0),
            ("DB.example", 0),
            ("[::1]:2379", 0),
            ("[::1]", 0),
            ("evil.example:2379", 421),
            ("127.0.0.1:2379", 421),
            ("db.example.evil.example", 421),
            ("", 421),
        ] {
            assert_eq!(status(&listed, false, "GET", &[("host", host)]), expected, "{host}");
            assert_eq!(status(&listed, true, "GET", &[("host", host)]), 0, "{host}");
        }
        for all in [config(&[], &[]), config(&["*"], &[]), config(&["a", "*"], &[])] {
            assert_eq!(status(&all, false, "GET", &[("host", "any")]), 0);
        }
    }

    #[test]
    fn hosts_that_strangers_choose_leave_room_for_other_complaints() {
        let log_throttle = LogThrottle::default();
        for number in 0..1000 {
            let host = format!("evil{number}.example");
            let request = Request::builder().header("host", host).body(());
            let (head, ()) = request.expect("it is a request").into_parts();
            assert!(admit(&config(&["db.example"], &[]), &log_throttle, &head, false).is_break());
        }
        assert!(!log_throttle.is_news("host") && log_throttle.is_news("another"));
    }

    #[test]
    fn a_page_speaks_for_the_certificate_of_its_reader_only_if_its_origin_is_named() {
        let (here, evil) = (("host", "10.0.0.1:2379"), ("origin", "https://evil.example"));
        for (cors, headers, expected) in [
            (&[][..], &[here, evil][..], true),
            (&["*"], &[here, evil], true),
            (&["https://app.example"], &[here, ("sec-fetch-site", "cross-site")], true),
            (&["https://evil.example"], &[here, evil], false),
            (&[], &[here, ("origin", "https://10.0.0.1:2379")], false),
            (&[], &[here], false),
        ] {
            let mut request = Request::builder().uri("/v3/kv/put");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let (head, ()) = request.body(()).expect("it is a request").into_parts();
            assert_eq!(
                is_from_unlisted_origin(&config(&[], cors), &head),
                expected,
                "{cors:?} {headers:?}"
            );
        }
    }

    #[test]
    fn a_page_of_another_origin_changes_nothing_unless_it_is_allowed_to() {
        let here = ("host", "10.0.0.1:2379");
        let (own, other) = ("http://10.0.0.1:2379", "https://app.example");
        let evil = "https://evil.example";
        for (cors, headers, expected) in [
            (&[other][..], &[here][..], 0),
            (&[other], &[here, ("origin", own)], 0),
            (&[other], &[here, ("origin", other)], 0),
            (&[other], &[here, ("origin", evil)], 403),
            (&[other], &[here, ("origin", "null")], 403),
            (&[other], &[here, ("sec-fetch-site", "same-origin"), ("origin", own)], 0),
            (&[other], &[here, ("sec-fetch-site", "cross-site")], 403),
            (&["*"], &[here, ("origin", evil)], 0),
            (&[], &[here, ("origin", evil)], 0),
        ] {
            let config = config(&["*"], cors);
            assert_eq!(status(&config, false, "POST", headers), expected, "{cors:?} {headers:?}");
            assert_eq!(status(&config, false, "GET", headers), 0, "{cors:?} {headers:?}");
            let socket = [headers, &[("upgrade", "websocket"), ("connection", "upgrade")]].concat();
            assert_eq!(status(&config, false, "GET", &socket), expected, "{cors:?} {socket:?}");
            assert_eq!(status(&config, false, "OPTIONS", headers), 200, "{cors:?} {headers:?}");
        }
    }

    fn headers(fields: &[(HeaderName, &'static str)]) -> HeaderMap {
        fields.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn an_upgrade_asks_for_websocket_in_two_headers_that_may_say_more() {
        let upgrade = (header::UPGRADE, "websocket");
        for connection in ["Upgrade", "keep-alive, Upgrade"] {
            assert!(asks_for_websocket(&headers(&[
                upgrade.clone(),
                (header::CONNECTION, connection)
            ])));
        }
        assert!(!asks_for_websocket(&headers(&[upgrade])));
        let other = [(header::UPGRADE, "h2c"), (header::CONNECTION, "Upgrade")];
        assert!(!asks_for_websocket(&headers(&other)));
    }
}
