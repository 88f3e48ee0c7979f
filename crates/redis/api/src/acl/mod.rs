//! Redis ACLs: users, their rules, and the check of a request against them. `docs/redis/users.md` is the manual.
//!
//! Each row uses only the rows below it. `session/acl.rs` has the command, and `session/rights.rs` applies the rules.
//!
//! | module | what it does |
//! |---|---|
//! | `grants.rs`, `grant_rules.rs` | show and edit the rules as the grants of `quorate grant` |
//! | `cluster_store.rs` | keeps the users in root, and stores the configured users at the start |
//! | `changes.rs`, `logins.rs` | change the stored users; decide who may log in, and whose login still holds |
//! | `roles.rs` | adds the grants of a login's roles |
//! | `revoked.rs` | keeps an old ACL file from restoring the logins that were taken away |
//! | `accounts.rs` | reads the users from this node's copy of the cluster's |
//! | `configured.rs`, `log.rs` | read and write ACL files; keep `ACL LOG` |
//! | `user.rs`, `rights.rs` | the rules of one user, and what they permit |
//! | `selector.rs`, `command_set.rs` | one set of commands, keys, channels and databases |

mod accounts;
mod changes;
pub mod cluster_store;
pub(crate) mod command_set;
mod configured;
mod grant_rules;
mod grants;
pub(crate) mod log;
mod logins;
mod revoked;
pub(crate) mod rights;
mod roles;
pub(crate) mod selector;
#[cfg(test)]
mod tests;
pub(crate) mod user;

pub use accounts::{Acl, ChangeError, Changing, UserStore};
pub use configured::Configured;
pub(crate) use grants::RedisGrants;
pub use logins::{Purpose, Reader};

/// The user of a connection that has not logged in, and of `AUTH` without a name.
pub(crate) const DEFAULT: &str = "default";
