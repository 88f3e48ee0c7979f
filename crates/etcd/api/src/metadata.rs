//! The metadata of a call: the headers that say how to answer it, and for which user.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use quorate_frontend::spans::TRACEPARENT;

use crate::compression::Encoding;

/// The names under which clients send their token.
const TOKEN: [&str; 2] = ["token", "authorization"];
/// No valid token is longer. A call keeps its token in memory for as long as it lasts.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// With this header a client asks that the call fail if there is no leader.
const REQUIRES_LEADER: (&str, &str) = ("hasleader", "true");
/// With this header a client that logs in accepts a [local login](crate::local_login).
const ACCEPTS_LOCAL_LOGIN: &str = "quorate-local-login";
/// Names the compression method.
const ENCODING: &str = "grpc-encoding";
/// The prefix that clients of the JSON gateway may put before the names above, as in etcd.
const OF_GATEWAY: &str = "grpc-metadata-";

/// The metadata of one call.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    /// As the client has sent it, perhaps with the prefix `Bearer `.
    pub(crate) token: Option<HeaderValue>,
    /// The common name of the client's certificate, if certificates log users in.
    pub(crate) common_name: Option<Arc<str>>,
    /// Whether the call is to fail if there is no leader.
    pub(crate) requires_leader: bool,
    /// Whether a node without a leader may check the password against its own copy of the users.
    pub(crate) accepts_local_login: bool,
    /// How compressed messages are compressed.
    pub(crate) encoding: Encoding,
    /// The trace that the call belongs to.
    pub(crate) trace: Option<HeaderValue>,
}

impl Metadata {
    /// The metadata of a gRPC call.
    pub(crate) fn of(headers: &HeaderMap, common_name: Option<Arc<str>>) -> Self {
        let (name, value) = REQUIRES_LEADER;
        Metadata {
            token: TOKEN.iter().find_map(|name| headers.get(*name)).map(token),
            common_name,
            requires_leader: headers.get(name).is_some_and(|said| said == value),
            accepts_local_login: headers.contains_key(ACCEPTS_LOCAL_LOGIN),
            encoding: Encoding::named(headers.get(ENCODING)),
            trace: headers.get(TRACEPARENT).cloned(),
        }
    }

    /// The metadata of a call through the JSON gateway. Its messages are never compressed.
    pub(crate) fn of_json(headers: &HeaderMap, common_name: Option<Arc<str>>) -> Self {
        let field = |name: &str| headers.get(format!("{OF_GATEWAY}{name}"));
        let (name, value) = REQUIRES_LEADER;
        let plain = Metadata::of(headers, common_name);
        Metadata {
            token: TOKEN.iter().find_map(|name| field(name)).map(token).or(plain.token),
            requires_leader: plain.requires_leader || field(name).is_some_and(|said| said == value),
            encoding: Encoding::Identity,
            trace: field(TRACEPARENT).cloned().or(plain.trace),
            ..plain
        }
    }
}

/// The token to keep. One that is too long can't be valid, so a short invalid one takes its place.
fn token(said: &HeaderValue) -> HeaderValue {
    match said.len() > TOKEN_BYTES_MAX {
        true => HeaderValue::from_static("longer than any token"),
        false => said.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_of_a_token_is_kept_than_one_may_have() {
        let metadata = |length: usize| {
            let said = HeaderValue::from_str(&"t".repeat(length)).expect("it is text");
            Metadata::of(&HeaderMap::from_iter([("token".parse().unwrap(), said)]), None)
        };
        assert_eq!(metadata(TOKEN_BYTES_MAX).token.expect("there is one").len(), TOKEN_BYTES_MAX);
        assert!(metadata(TOKEN_BYTES_MAX + 1).token.expect("it is not valid").len() < 100);
    }

    fn headers(said: &[(&'static str, &'static str)]) -> HeaderMap {
        said.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn the_gateway_takes_metadata_under_a_longer_name_too() {
        for said in [
            &[("token", "t"), ("hasleader", "true")],
            &[("authorization", "t"), ("hasleader", "true")],
            &[("grpc-metadata-token", "t"), ("grpc-metadata-hasleader", "true")],
        ] {
            let metadata = Metadata::of_json(&headers(said), None);
            assert_eq!(metadata.token.unwrap(), "t", "{said:?}");
            assert!(metadata.requires_leader, "{said:?}");
        }
    }

    #[test]
    fn a_leader_is_required_by_one_word_alone() {
        for said in [&[][..], &[("hasleader", "false")], &[("grpc-metadata-hasleader", "true")]] {
            assert!(!Metadata::of(&headers(said), None).requires_leader, "{said:?}");
        }
    }
}
