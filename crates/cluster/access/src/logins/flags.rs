//! The flags for logins by certificate and by token.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgAction, Args};
use quorate_frontend::certificate_names::NameRules;
use quorate_frontend::flags::{BadValue, bad, duration};

use super::fetch::{self, KeySource};

/// The flags as they were written.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct LoginFlags {
    /// With --client-cert-auth, how a subject becomes a user: RULE:pattern/replacement/,…; DEFAULT is the common name
    #[arg(
        long,
        value_name = "RULES",
        env = "QUORATE_CLIENT_CERT_USER_RULES",
        default_value = "DEFAULT"
    )]
    client_cert_user_rules: String,

    /// Accept tokens of the OpenID provider that has this issuer
    #[arg(long, value_name = "URL", env = "QUORATE_OIDC_ISSUER")]
    oidc_issuer: Option<String>,

    /// The audiences that a token may be for; required with --oidc-issuer
    #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "QUORATE_OIDC_AUDIENCE")]
    oidc_audience: Vec<String>,

    /// Also accept tokens without an audience, although they may be meant for another service
    #[arg(long, env = "QUORATE_OIDC_ALLOW_NO_AUDIENCE", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    oidc_allow_no_audience: bool,

    /// The claim of a token that names its user
    #[arg(long, value_name = "NAME", env = "QUORATE_OIDC_USER_CLAIM", default_value = "sub")]
    oidc_user_claim: String,

    /// The claim of a token that lists its groups; `quorate role grant --oidc-group` gives a group a role
    #[arg(long, value_name = "NAME", env = "QUORATE_OIDC_GROUPS_CLAIM", default_value = "groups")]
    oidc_groups_claim: String,

    /// The file or URL of the provider's keys, as a JWK set; by default the issuer is asked for it
    #[arg(long, value_name = "PLACE", env = "QUORATE_OIDC_KEYS")]
    oidc_keys: Option<String>,

    /// How often the provider's keys are read again
    #[arg(long, value_name = "TIME", env = "QUORATE_OIDC_KEYS_REFRESH", default_value = "5m")]
    oidc_keys_refresh: String,

    /// The authorities that sign the provider's TLS certificate; by default this machine's
    #[arg(long, value_name = "FILE", env = "QUORATE_OIDC_CA_FILE")]
    oidc_ca_file: Option<PathBuf>,
}

/// The checked flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginConfig {
    /// `--client-cert-user-rules`
    pub name_rules: Arc<NameRules>,
    pub(super) provider: Option<ProviderConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProviderConfig {
    pub(super) issuer: String,
    pub(super) audiences: Vec<String>,
    pub(super) allows_no_audience: bool,
    pub(super) user_claim: String,
    pub(super) groups_claim: String,
    pub(super) keys: KeySource,
    pub(super) refresh_every: Duration,
    pub(super) ca_file: Option<PathBuf>,
}

impl LoginFlags {
    /// Checks the flags and their files. It asks no URL, because a node must start while its provider is down.
    pub fn check(&self) -> Result<LoginConfig, BadValue> {
        let rules = &self.client_cert_user_rules;
        let name_rules = rules
            .parse::<NameRules>()
            .map_err(|fault| bad("client-cert-user-rules", rules, fault))?;
        Ok(LoginConfig { name_rules: Arc::new(name_rules), provider: self.provider()? })
    }

    fn provider(&self) -> Result<Option<ProviderConfig>, BadValue> {
        let audiences = self.oidc_audience.iter().map(|it| it.trim().to_owned());
        let audiences: Vec<String> = audiences.filter(|it| !it.is_empty()).collect();
        let keys = self.oidc_keys.as_deref().filter(|it| !it.is_empty());
        let Some(issuer) = self.oidc_issuer.clone().filter(|it| !it.is_empty()) else {
            return match (audiences.first(), keys) {
                (Some(audience), _) => {
                    Err(bad("oidc-audience", audience, "it needs --oidc-issuer"))
                }
                (_, Some(keys)) => Err(bad("oidc-keys", keys, "it needs --oidc-issuer")),
                _ if self.oidc_allow_no_audience => {
                    Err(bad("oidc-allow-no-audience", "true", "it needs --oidc-issuer"))
                }
                _ => Ok(None),
            };
        };
        if audiences.is_empty() && !self.oidc_allow_no_audience {
            return Err(bad(
                "oidc-issuer",
                &issuer,
                "it needs --oidc-audience, or tokens for other services would log in",
            ));
        }
        if let Some(file) =
            self.oidc_ca_file.as_deref().filter(|it| fetch::dialer(Some(*it)).is_err())
        {
            return Err(bad(
                "oidc-ca-file",
                &file.to_string_lossy(),
                "name a readable file with certificates in PEM",
            ));
        }
        Ok(Some(ProviderConfig {
            keys: key_source(&issuer, keys)?,
            issuer,
            audiences,
            allows_no_audience: self.oidc_allow_no_audience,
            user_claim: self.oidc_user_claim.clone(),
            groups_claim: self.oidc_groups_claim.clone(),
            refresh_every: duration("oidc-keys-refresh", &self.oidc_keys_refresh)?,
            ca_file: self.oidc_ca_file.clone(),
        }))
    }
}

fn key_source(issuer: &str, keys: Option<&str>) -> Result<KeySource, BadValue> {
    let Some(place) = keys else {
        let url = fetch::url(&format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        ));
        return url.map(KeySource::Discovery).ok_or_else(|| {
            bad("oidc-issuer", issuer, "write an https:// URL, or give --oidc-keys")
        });
    };
    let path = Path::new(place.strip_prefix("file://").unwrap_or(place));
    match fetch::url(place) {
        Some(url) => Ok(KeySource::Url(url)),
        None if fetch::keys_in_file(path).is_ok_and(|it| !it.is_empty()) => {
            Ok(KeySource::File(path.into()))
        }
        None => Err(bad(
            "oidc-keys",
            place,
            "name an https:// URL, or a readable file with a JWK set of public keys",
        )),
    }
}
