//! Finds out who a connection's client is, and what it may do.
//!
//! Rights are *enforced* after `auth enable`, or if some member has an authorizer. A client is then one of these:
//!
//! | client | its name in ACLs | has the role root |
//! |---|---|---|
//! | one of the cluster's users | the user's name | if the user has it |
//! | a JAAS user of the listener | its name | never |
//! | a certificate without a user, if there is an authorizer | its subject, or the result of the rules for names | never |
//! | a client without a login | `ANONYMOUS` | never |

use quorate_access::logins::Identity;
use quorate_core::lock;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_kafka_keyspace::acl::{ClientAcls, GuardedResources, Operations};
use quorate_kv::auth::ROOT;
use quorate_kv::auth::authorizer::Authorizer;
use quorate_kv::auth::grants::LoginKind;
use quorate_kv::auth::quota::ANONYMOUS;
use quorate_kv::store::AuthTable;

use super::{Resource, principal};
use crate::context::Session;

/// What one connection may do, as of one version of the users.
#[derive(Debug)]
pub(crate) enum Rights {
    All,
    /// Authentication is off, and some of these rights need a Redis password. See `redis_guard.rs`.
    GuardedByRedis(Box<Rights>),
    ByAcls(ClientAcls),
    /// The connection may only log in.
    None,
}

impl Rights {
    pub(super) fn operations(&self, resource: Resource<'_>) -> Operations {
        match self {
            Rights::All => Operations::ALL,
            Rights::GuardedByRedis(rights) => rights.operations(resource),
            Rights::None => Operations::default(),
            Rights::ByAcls(acls) => {
                let (resource_type, name) = resource.type_and_name();
                acls.operations(resource_type, name)
            }
        }
    }

    pub(super) fn acls(&self) -> Option<&ClientAcls> {
        match self {
            Rights::ByAcls(acls) => Some(acls),
            Rights::GuardedByRedis(rights) => rights.acls(),
            Rights::All | Rights::None => None,
        }
    }
}

impl Session {
    /// What the connection may do by one version of the users.
    #[cold]
    pub(crate) fn find_rights(&self, table: &AuthTable) -> Rights {
        // This check finds the user of a certificate.
        let is_permitted = self.admission.is_permitted();
        let authorizer = self.service.authorizer(table);
        let rights = if table.is_enabled() || authorizer.is_some() {
            self.enforced_rights(table, authorizer.as_ref(), is_permitted)
        } else if !self.listener.demands_sasl || is_permitted || self.has_other_login(table) {
            Rights::All
        } else {
            Rights::None
        };
        // The operator has named such a super user in the node's own settings.
        let is_exempt =
            self.own_name.get().zip(authorizer).is_some_and(|(name, it)| it.is_super_user(name));
        // A cluster that takes no writes cannot store the password of its configuration.
        let may_be_guarded =
            table.redis().is_guarded || self.service.topics.write_gate().is_closed();
        match rights {
            Rights::None => Rights::None,
            _ if table.is_enabled() || !may_be_guarded || is_exempt => rights,
            _ => Rights::GuardedByRedis(Box::new(rights)),
        }
    }

    /// Whether the client has logged in as a JAAS user, or with a Redis password that is still valid.
    fn has_other_login(&self, table: &AuthTable) -> bool {
        let is_valid = |shown| self.service.table.redis().admits(table, shown, None);
        self.own_name.get().is_some() || self.redis_login.get().is_some_and(is_valid)
    }

    fn enforced_rights(
        &self,
        table: &AuthTable,
        authorizer: Option<&Authorizer>,
        is_permitted: bool,
    ) -> Rights {
        let (login, identity) = (self.admission.login().clone(), self.admission.identity().clone());
        let certificate = match &identity {
            Some(Identity::Certificate(names)) => Some(&**names),
            _ => None,
        };
        let certified = certificate.and_then(|names| self.name_of(names));
        // The name in ACLs, and the name that counts among the super users.
        let (name, as_super_user) = match &login {
            Some(login) if !is_permitted || !table.is_valid(&principal(login)) => {
                return Rights::None;
            }
            Some(login) if table.has_role(&principal(login), ROOT) => return Rights::All,
            Some(login) if certificate.is_some() => (login.user.as_str(), certified),
            Some(login) => {
                let is_of_jaas = !self.listener.demands_sasl
                    && self
                        .service
                        .config
                        .sasl_listeners
                        .iter()
                        .any(|it| it.users.has(&login.user));
                // Like an administrator, a super user takes no token by its bare name.
                let is_bare_token = match &identity {
                    Some(Identity::Token { name, .. }) => {
                        let name: &str = name;
                        name == login.user.as_str()
                            && table.user_of_login_name(LoginKind::Subject, name).is_none()
                    }
                    _ => false,
                };
                let name = login.user.as_str();
                (name, (!is_of_jaas && !is_bare_token).then_some(name))
            }
            None if self.listener.demands_sasl => match self.own_name.get() {
                Some(name) => (name.as_str(), Some(name.as_str())),
                None => return Rights::None,
            },
            None if certificate.is_none() || self.listener.is_console => {
                return self.anonymous_rights(table, authorizer);
            }
            None if identity.as_ref().is_some_and(|it| it.has_ended_name(table)) => {
                return Rights::None;
            }
            // If a user has the name, that user has refused the certificate.
            None => match certified.filter(|name| authorizer.is_some() && !table.has_user(name)) {
                Some(name) => (self.own_name.get_or_init(|| name.to_owned()).as_str(), Some(name)),
                None => return Rights::None,
            },
        };
        let as_super_user = as_super_user.filter(|_| !self.listener.is_console);
        if as_super_user.zip(authorizer).is_some_and(|(name, it)| it.is_super_user(name)) {
            return Rights::All;
        }
        let mut acls = ClientAcls::new(table.acls(), name, Some(self.address.ip()));
        if let Some(login) = &login {
            acls = acls.with_roles(table, &principal(login));
        }
        if let Some(names) = certificate {
            acls.add_principal(table.acls(), &names.subject);
        }
        if authorizer.is_some_and(|it| it.allows_without_acl) {
            acls.permit_all_but(self.guarded_resources(table));
        }
        Rights::ByAcls(acls)
    }

    fn anonymous_rights(&self, table: &AuthTable, authorizer: Option<&Authorizer>) -> Rights {
        // Earlier releases stored ACLs for this name without effect.
        let is_waiting = self.service.config.is_waiting && authorizer.is_none();
        if table.is_enabled() && (is_waiting || self.listener.is_console) {
            return Rights::None;
        } else if authorizer.is_some_and(|it| it.is_super_user(ANONYMOUS)) {
            return Rights::All;
        }
        // Like `User:*`, the "everyone" of `allow.everyone.if.no.acl.found` is every client with a login.
        let acls = ClientAcls::anonymous(table.acls(), Some(self.address.ip()));
        if table.is_enabled() && !acls.has_allowance() {
            return Rights::None;
        }
        Rights::ByAcls(acls)
    }

    /// The name that Kafka gives a certificate; none if no rule matches.
    fn name_of<'a>(&self, names: &'a CertificateNames) -> Option<&'a str> {
        if self.listener.has_name_rules { names.mapped.as_deref() } else { Some(&names.subject) }
    }

    /// The connections of a node share them, because they are made from all ACLs.
    fn guarded_resources(&self, table: &AuthTable) -> GuardedResources {
        let mut known = lock(&self.service.guarded_resources);
        if known.0 != table.version() {
            *known = (table.version(), GuardedResources::of(table));
        }
        known.1.clone()
    }
}
