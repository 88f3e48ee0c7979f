//! The metadata of a call: the headers that say how to answer it, and for which user.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::{HeaderMap, HeaderValue};
use quorate_frontend::access::RedisLogin;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::connections::ClientConnection;
use quorate_frontend::spans::TRACEPARENT;

use crate::compression::Encoding;

/// The names under which clients send their token.
const TOKEN: [&str; 2] = ["token", "authorization"];
/// No valid token is longer. A call keeps its token in memory for as long as it lasts.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// A longer `traceparent` is ignored, because a call keeps it too. Today's version of that header has 55 bytes.
const TRACE_BYTES_MAX: usize = 256;
/// With this header a client asks that the call fail if there is no leader.
const REQUIRES_LEADER: (&str, &str) = ("hasleader", "true");
/// With this header a client that logs in accepts a [local login](crate::local_login).
const ACCEPTS_LOCAL_LOGIN: &str = "quorate-local-login";
/// The name of a Redis user, a space and its password, in base64.
const REDIS_LOGIN: &str = "quorate-redis-login-bin";
/// Names the compression method.
const ENCODING: &str = "grpc-encoding";
/// The prefix that clients of the JSON gateway may put before the names above, as in etcd.
const OF_GATEWAY: &str = "grpc-metadata-";

/// The metadata of one call.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    /// As the client has sent it, perhaps with the prefix `Bearer `.
    pub(crate) token: Option<HeaderValue>,
    /// The names of the client's certificate, if certificates log users in.
    pub(crate) certified_user: Option<Arc<CertificateNames>>,
    /// The client's connection, if it is known.
    pub(crate) connection: Option<Arc<ClientConnection>>,
    /// Whether the call is the login of the console.
    pub(crate) is_console: bool,
    /// Whether the call is to fail if there is no leader.
    pub(crate) requires_leader: bool,
    /// Whether a node without a leader may check the password against its own copy of the users.
    pub(crate) accepts_local_login: bool,
    /// Whether the call has come through the JSON gateway.
    pub(crate) is_json: bool,
    /// See [`REDIS_LOGIN`].
    pub(crate) redis_login: Option<HeaderValue>,
    /// How compressed messages are compressed.
    pub(crate) encoding: Encoding,
    /// The trace that the call belongs to.
    pub(crate) trace: Option<HeaderValue>,
}

impl Metadata {
    /// The metadata of a gRPC call, from the names and values of its headers. Of two with one name, the first counts.
    pub(crate) fn of_fields<'a>(
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        certified_user: Option<Arc<CertificateNames>>,
    ) -> Self {
        const NAMES: [&str; 7] = [
            TOKEN[0],
            TOKEN[1],
            REQUIRES_LEADER.0,
            ACCEPTS_LOCAL_LOGIN,
            ENCODING,
            TRACEPARENT,
            REDIS_LOGIN,
        ];
        let mut values = [None; NAMES.len()];
        for (name, value) in fields {
            if let Some(place) = NAMES.iter().position(|known| known.as_bytes() == name) {
                values[place].get_or_insert(value);
            }
        }
        let [
            plain_token,
            authorization,
            requires_leader,
            local_login,
            encoding,
            trace,
            redis_login,
        ] = values;
        Metadata {
            token: plain_token.or(authorization).map(token),
            certified_user,
            connection: None,
            is_console: false,
            requires_leader: requires_leader == Some(REQUIRES_LEADER.1.as_bytes()),
            accepts_local_login: local_login.is_some(),
            is_json: false,
            redis_login: redis_login.map(token),
            encoding: Encoding::named(encoding),
            trace: trace.and_then(traceparent),
        }
    }

    /// The Redis user that the call names. A header that cannot be read counts as none.
    pub(crate) fn redis_login(&self) -> RedisLogin {
        let read = |said: &HeaderValue| {
            let bytes = STANDARD_NO_PAD.decode(said.to_str().ok()?.trim_end_matches('=')).ok()?;
            let (user, password) = str::from_utf8(&bytes).ok()?.split_once(' ')?;
            Some(RedisLogin { user: user.into(), password: password.into() })
        };
        self.redis_login.as_ref().and_then(read).unwrap_or_default()
    }

    /// As [`Metadata::of_fields`], from a map.
    pub(crate) fn of(headers: &HeaderMap, certified_user: Option<Arc<CertificateNames>>) -> Self {
        let fields =
            headers.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()));
        Metadata::of_fields(fields, certified_user)
    }

    /// The metadata of a call through the JSON gateway. Its messages are never compressed.
    pub(crate) fn of_json(
        headers: &HeaderMap,
        certified_user: Option<Arc<CertificateNames>>,
    ) -> Self {
        let field = |name: &str| headers.get(format!("{OF_GATEWAY}{name}"));
        let (name, value) = REQUIRES_LEADER;
        let plain = Metadata::of(headers, certified_user);
        Metadata {
            token: TOKEN
                .iter()
                .find_map(|name| field(name))
                .map(|said| token(said.as_bytes()))
                .or(plain.token),
            requires_leader: plain.requires_leader || field(name).is_some_and(|said| said == value),
            encoding: Encoding::Identity,
            trace: field(TRACEPARENT).and_then(|said| traceparent(said.as_bytes())).or(plain.trace),
            ..plain
        }
    }
}

/// The token to keep. One that is too long can't be valid, so a short invalid one takes its place.
fn token(said: &[u8]) -> HeaderValue {
    let kept = (said.len() <= TOKEN_BYTES_MAX).then(|| HeaderValue::from_bytes(said).ok());
    kept.flatten().unwrap_or(HeaderValue::from_static("longer than any token"))
}

/// The `traceparent` to keep.
fn traceparent(said: &[u8]) -> Option<HeaderValue> {
    (said.len() <= TRACE_BYTES_MAX).then(|| HeaderValue::from_bytes(said).ok()).flatten()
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

    #[test]
    fn a_long_traceparent_is_not_kept() {
        for name in ["traceparent", "grpc-metadata-traceparent"] {
            for (length, is_kept) in [(55, true), (TRACE_BYTES_MAX + 1, false)] {
                let field = (name.parse().unwrap(), "0".repeat(length).parse().unwrap());
                let metadata = Metadata::of_json(&HeaderMap::from_iter([field]), None);
                assert_eq!(metadata.trace.is_some(), is_kept, "{name} {length}");
            }
        }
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
