//! Chooses a command's login. A login in variables belongs to the addresses in the variables beside it.
//!
//! A command that goes elsewhere gets that login only if the cluster at those addresses lists the command's addresses as its own.
//! A login on the command line, or in variables that name no address, is for the command's own addresses.

use std::path::Path;
use std::sync::OnceLock;

use quorate_client::proto::etcdserverpb::MemberListRequest;
use quorate_client::proto::shards::VersionRequest;
use quorate_client::{ClientError, Credentials};
use quorate_quoting::printable;

use super::{EndpointArgs, Nodes, credentials, split, text_variable};
use crate::addresses::{has_same_host, is_same, of_port, seen_from_here};
use crate::api_ports::TELLS_PORTS_FROM;
use crate::error::CliError;
use crate::{complain, token, wait_for};

/// The variable in which a command hands its password to a copy of itself with the same command line.
pub const OWN_PASSWORD: &str = "QUORATE_OWN_PASSWORD";

/// The variables with addresses of one cluster. The first has client ports.
pub const ADDRESS_VARIABLES: [&str; 3] =
    ["QUORATE_ENDPOINTS", "QUORATE_BROKERS", "QUORATE_REDIS_ENDPOINTS"];

/// Variables that are set together.
#[derive(Clone, Copy, PartialEq)]
enum Family {
    Quorate,
    Etcdctl,
}

/// Whether the login of each [`Family`] may be used. That is decided once, because it may need a call.
pub(super) type Verdicts = [OnceLock<bool>; 2];

impl Family {
    /// The variables with addresses. The first has client ports.
    fn addresses(self) -> &'static [&'static str] {
        match self {
            Family::Quorate => &ADDRESS_VARIABLES,
            Family::Etcdctl => &["ETCDCTL_ENDPOINTS"],
        }
    }
}

impl EndpointArgs {
    /// Whether the login is an OpenID token.
    pub fn has_token(&self) -> bool {
        self.token_file().is_some()
    }

    /// The file of the OpenID token, if that is the login.
    pub fn token_file(&self) -> Option<&Path> {
        self.token_file_if(&|it| self.may_use(it))
    }

    /// The Redis user, if a flag or a variable names one or its password.
    pub fn redis_login(&self) -> Option<Credentials> {
        let given = || {
            self.redis_password
                .as_ref()
                .filter(|_| self.is_usable("redis_password", &|it| self.may_use(it)))
        };
        let password = self.redis_password_file.as_ref().or_else(given);
        (self.redis_user.is_some() || password.is_some()).then(|| Credentials {
            name: self.redis_user.clone().unwrap_or_default(),
            password: password.cloned().unwrap_or_default(),
        })
    }

    /// The user. Asks for the password if no flag and no variable has it.
    pub(super) fn user(&self) -> Result<Option<Credentials>, CliError> {
        let may_use = |family| self.may_use(family);
        let Some(user) = self.user_if(&may_use) else {
            return self.token_file().map(token::read).transpose();
        };
        let advice = "give the password with --password-file FILE, or with --user NAME:PASSWORD";
        let password = || text_variable(OWN_PASSWORD).or_else(|| self.password_if(&may_use));
        let is_typed = self.user.is_some() && !self.source.variables.contains(&"user");
        let typed = self.password_if(&|_| false).filter(|_| is_typed);
        credentials(user, typed.as_deref(), password, advice).map(Some)
    }

    fn is_usable(&self, id: &str, may_use: &dyn Fn(Family) -> bool) -> bool {
        !self.source.variables.contains(&id) || may_use(Family::Quorate)
    }

    fn user_if(&self, may_use: &dyn Fn(Family) -> bool) -> Option<String> {
        // A name alone is no secret, and may go with a password on the command line.
        let is_name = |user: &str| !user.contains(':') && self.password_if(&|_| false).is_some();
        let own = self.user.clone().filter(|it| is_name(it) || self.is_usable("user", may_use));
        let of_etcdctl = || self.etcdctl_variable("ETCDCTL_USER");
        own.or_else(|| of_etcdctl().filter(|it| is_name(it) || may_use(Family::Etcdctl)))
    }

    fn password_if(&self, may_use: &dyn Fn(Family) -> bool) -> Option<String> {
        let own = || self.password.clone().filter(|_| self.is_usable("password", may_use));
        let of_etcdctl =
            || self.etcdctl_variable("ETCDCTL_PASSWORD").filter(|_| may_use(Family::Etcdctl));
        self.password_file.clone().or_else(own).or_else(of_etcdctl)
    }

    fn token_file_if(&self, may_use: &dyn Fn(Family) -> bool) -> Option<&Path> {
        let has_user = || self.user.is_some() && self.user_if(may_use).is_some();
        self.oidc_token_file
            .as_deref()
            .filter(|_| !has_user() && self.is_usable("oidc_token_file", may_use))
    }

    fn may_use(&self, family: Family) -> bool {
        *self.verdicts[family as usize].get_or_init(|| {
            let names = family.addresses();
            let mut own = Vec::from_iter(names.iter().filter_map(|it| text_variable(it)).flat_map(|it| split(&it)));
            let stranger = |own: &[String]| {
                self.targets().into_iter().find(|target| !own.iter().any(|it| is_same(it, target)))
            };
            if own.is_empty() || stranger(&own).is_none() {
                return true;
            }
            // The caller may be within a runtime.
            let listed = std::thread::scope(|scope| scope.spawn(|| self.addresses_of(family)).join());
            own.extend(listed.ok().and_then(Result::ok).unwrap_or_default());
            let Some(stranger) = stranger(&own) else { return true };
            let name = names.iter().find(|it| text_variable(it).is_some()).unwrap_or(&names[0]);
            complain(&format!(
                "note: the login in the variables is for {name}, and is not sent to {}; to log in there, give flags, or change {name}",
                printable(&stranger)
            ));
            false
        })
    }

    /// Asks the cluster that a family names for its client URLs, or for the ports of the command's API.
    fn addresses_of(&self, family: Family) -> Result<Vec<String>, CliError> {
        let is_own = |it| it == family;
        let user = match (self.user_if(&is_own), self.password_if(&is_own)) {
            (Some(user), password) if user.contains(':') || password.is_some() => {
                Some(credentials(user, None, || password, "")?)
            }
            _ => self.token_file_if(&is_own).map(token::read).transpose()?,
        };
        // A login on the command line is not for that cluster.
        let is_typed = |id, is_given: bool| is_given && !self.source.variables.contains(&id);
        let has_typed_secret =
            is_typed("user", self.user.as_ref().is_some_and(|it| it.contains(':')))
                || is_typed("password", self.password.is_some())
                || is_typed("oidc_token_file", self.oidc_token_file.is_some())
                || self.password_file.is_some();
        let user = user.filter(|_| !has_typed_secret);
        let names = text_variable(family.addresses()[0]).unwrap_or_default();
        let nodes = Nodes::elsewhere(&names, &self.tls(), user, self.options())?.with_local_login();
        let asked = split(&names);
        wait_for(async {
            let client = nodes.client()?;
            let Some((api, given)) = &self.api_ports else {
                let list = client.member_list(MemberListRequest { linearizable: false }).await?;
                let urls = list.members.into_iter().flat_map(|it| it.client_ur_ls).collect();
                return Ok(seen_from_here(&asked, urls));
            };
            let request = VersionRequest { ports_of: (*api).into(), ..Default::default() };
            let version = match client.version_with(request).await {
                Err(ClientError::Refused { .. }) if !has_typed_secret => None,
                answer => answer?.filter(|it| it.feature_level_known >= TELLS_PORTS_FROM),
            };
            // An earlier release tells no ports, and none tells a user that exists only in the API. Then the host must do.
            let is_beside = |port: &&String| asked.iter().any(|it| has_same_host(it, port));
            Ok(match version {
                Some(version) => {
                    seen_from_here(&asked, version.ports.iter().map(of_port).collect())
                }
                None => given.iter().filter(is_beside).cloned().collect(),
            })
        })
    }
}
