//! Turns a redirect into the next probe. That probe is checked against the allowed networks like the first.

use http::response::Parts;
use http::{Uri, header};
use quorate_registry::records::Probe;

use super::escaped_url;

/// The probe that follows a response; none unless the response is a valid redirect, and the check follows redirects.
pub(super) fn follow(probe: &Probe, response: &Parts) -> Option<Probe> {
    let code = response.status.as_u16();
    if !matches!(code, 301..=303 | 307 | 308)
        || probe.headers.iter().all(|it| it.name != Probe::FOLLOWS_REDIRECTS)
    {
        return None;
    }
    let from: Uri = probe.http.parse().ok()?;
    let location = escaped_url(response.headers.get(header::LOCATION)?.as_bytes());
    let mut next = Probe { http: resolve(&from, &location)?, ..probe.clone() };
    let to: Uri = next.http.parse().ok()?;
    if code <= 303 && probe.method != "HEAD" {
        next.method.clear();
        next.body.clear();
    }
    if from.authority() != to.authority() {
        next.headers.retain(|it| !it.name.eq_ignore_ascii_case("host"));
    }
    // The headers and the body may hold secrets.
    let loses_tls = from.scheme_str() == Some("https") && to.scheme() != from.scheme();
    if loses_tls || !from.host()?.eq_ignore_ascii_case(to.host()?) {
        next.headers.retain(|it| it.name == Probe::FOLLOWS_REDIRECTS);
        next.body.clear();
        next.tls_server_name.clear();
    }
    Some(next)
}

/// The URL that a reference stands for (RFC 3986, section 5.2).
fn resolve(base: &Uri, reference: &str) -> Option<String> {
    let (scheme, authority) = (base.scheme_str()?, base.authority()?);
    let (path, rest) = reference.split_at(reference.find(['?', '#']).unwrap_or(reference.len()));
    let merged = match path {
        _ if path.split('/').next()?.contains(':') => return Some(reference.into()),
        _ if path.starts_with("//") => return Some(format!("{scheme}:{reference}")),
        _ if path.starts_with('/') => path.to_owned(),
        "" => base.path().to_owned(),
        _ => format!("{}/{path}", base.path().rsplit_once('/')?.0),
    };
    let mut segments = Vec::new();
    for segment in merged.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    if merged.ends_with("/.") || merged.ends_with("/..") {
        segments.push("");
    }
    Some(format!("{scheme}://{authority}/{}{rest}", segments.join("/")))
}

#[cfg(test)]
mod tests {
    use quorate_registry::records::Pair;

    use super::*;

    #[test]
    fn a_location_is_resolved_and_secrets_stay_on_their_host() {
        let headers = Vec::from(
            ["X-Key", Probe::FOLLOWS_REDIRECTS]
                .map(|name| Pair { name: name.into(), value: "x".into() }),
        );
        let probe = Probe { http: "https://a:1/b/c?d".into(), headers, ..Probe::default() };
        for (location, url, kept) in [
            ("/e/", "https://a:1/e/", 1),
            ("e?to=http://f", "https://a:1/b/e?to=http://f", 1),
            ("?e", "https://a:1/b/c?e", 1),
            ("../../e/.", "https://a:1/e/", 1),
            ("https://a:2", "https://a:2", 1),
            ("//e/f", "https://e/f", 0),
            ("http://a:1/", "http://a:1/", 0),
        ] {
            let response = http::Response::builder()
                .status(302)
                .header(header::LOCATION, location)
                .body(())
                .unwrap();
            let (head, ()) = response.into_parts();
            assert_eq!(follow(&Probe { headers: Vec::new(), ..probe.clone() }, &head), None);
            let next = follow(&probe, &head).unwrap();
            assert_eq!((next.http.as_str(), next.headers.len()), (url, kept + 1));
        }
    }
}
