//! Creates the signer of tokens from the value of `--auth-token` and the key files that it names.

use std::fs;
use std::io;
use std::time::Duration;

use quorate_frontend::flags::units;
use thiserror::Error;

use super::{AuthToken, EtcdKeyspaceConfig};
use crate::{JwtConfig, JwtError, TokenKind};

/// How long a JWT holds if its options don't say, as in etcd.
const JWT_TTL: &str = "5m";

/// Why users can't be given tokens.
#[derive(Debug, Error)]
pub enum TokenFlagError {
    /// An option that JWTs don't have.
    #[error("--auth-token jwt has no option {0}; there are pub-key, priv-key, sign-method and ttl")]
    Unknown(String),
    /// No way to sign is named.
    #[error("--auth-token jwt needs sign-method=METHOD, as in sign-method=RS256")]
    NoMethod,
    /// The lifetime is invalid.
    #[error("--auth-token jwt,ttl={0}: write a time with its unit, as in ttl=5m")]
    Ttl(String),
    /// A key that can't be read.
    #[error("--auth-token jwt: cannot read the key in {path}: {source}")]
    Read {
        /// Where it should be.
        path: String,
        /// The system's reason.
        source: io::Error,
    },
    /// The keys cannot sign.
    #[error("--auth-token jwt: {0}")]
    Jwt(#[from] JwtError),
}

/// The kind of tokens that a node gives its users. Reads the files of the keys.
///
/// # Errors
/// If an option is invalid, or a key can't be read or used.
pub(crate) fn kind(config: &EtcdKeyspaceConfig) -> Result<TokenKind, TokenFlagError> {
    let AuthToken::Jwt(options) = &config.auth_token else {
        return Ok(TokenKind::Simple { ttl: config.auth_token_ttl });
    };
    let mut method = None;
    let mut ttl = JWT_TTL;
    let (mut public_key, mut private_key) = (None, None);
    for (name, value) in options {
        match name.as_str() {
            "sign-method" => method = Some(value.as_str()),
            "ttl" => ttl = value,
            "pub-key" => public_key = Some(read(value)?),
            "priv-key" => private_key = Some(read(value)?),
            _ => return Err(TokenFlagError::Unknown(name.clone())),
        }
    }
    let method = method.ok_or(TokenFlagError::NoMethod)?;
    let ttl = units::read_time(ttl)
        .filter(|ttl| *ttl >= Duration::from_secs(1))
        .ok_or_else(|| TokenFlagError::Ttl(ttl.to_owned()))?;
    let jwt = JwtConfig::new(method, public_key.as_deref(), private_key.as_deref(), ttl)?;
    Ok(TokenKind::Jwt(jwt))
}

fn read(path: &str) -> Result<Vec<u8>, TokenFlagError> {
    fs::read(path).map_err(|source| TokenFlagError::Read { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use quorate_frontend::flags::defaults;

    use super::*;
    use crate::plugin::EtcdFlags;

    fn kind_of(text: String) -> Result<TokenKind, String> {
        let settings = EtcdFlags { auth_token: text, ..defaults() };
        kind(&settings.check(false).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn simple_tokens_hold_as_long_as_the_flag_says() {
        let settings = EtcdFlags { auth_token_ttl: 7, ..defaults() };
        let found = kind(&settings.check(false).unwrap()).unwrap();
        assert_eq!(found, TokenKind::Simple { ttl: Duration::from_secs(7) });
    }

    #[test]
    fn a_jwt_takes_its_keys_from_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        fs::write(&path, "of the operator").unwrap();
        let text = format!("jwt,sign-method=HS256,priv-key={},ttl=1h", path.display());
        assert!(matches!(kind_of(text), Ok(TokenKind::Jwt(_))));
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_name() {
        for (text, words) in [
            ("jwt,sign-methd=HS256", "no option sign-methd"),
            ("jwt,priv-key=/nowhere/key,sign-method=HS256", "/nowhere/key"),
            ("jwt", "sign-method=METHOD"),
            ("jwt,sign-method=HS256,ttl=soon", "ttl=soon"),
            ("jwt,sign-method=HS256", "neither a public nor a private key"),
        ] {
            let said = kind_of(text.to_owned()).unwrap_err();
            assert!(said.contains(words), "{said:?} does not say {words:?}");
        }
    }
}
