//! Logs a command in with a token of the OpenID provider.

use std::path::Path;

use quorate_client::Credentials;
use quorate_quoting::printable;

use crate::error::CliError;

/// Reads a token. Each API takes it as the password of `default`, and finds the user in the token.
pub fn read(file: &Path) -> Result<Credentials, CliError> {
    let misuse = |why: &str| {
        CliError::Misuse(format!("--oidc-token-file {}: {why}", printable(&file.to_string_lossy())))
    };
    let text = std::fs::read_to_string(file).map_err(|error| misuse(&error.to_string()))?;
    let token = text.trim_start_matches('\u{feff}').trim();
    if token.split('.').count() != 3 || token.contains(['"', ' ', '\n']) {
        return Err(misuse(
            "the file must hold only a JWT, which has three parts with dots between them",
        ));
    }
    Ok(Credentials { name: "default".into(), password: token.into() })
}
