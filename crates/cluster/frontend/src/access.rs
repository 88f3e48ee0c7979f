//! Access checks for requests that name no keys. The node itself checks the permissions for keys.

use bytes::Bytes;
use quorate_kv::auth::{AuthCommand, AuthQuery, Principal};
use quorate_kv::request::Query;
use quorate_root::error::Error;
use quorate_runtime::Handle;

use crate::node_client::NodeClient;

/// Checks a client of another API against the Redis users. The answer to [`RedisNeed::Prefix`] has the Redis user that has the
/// permission, unless the cluster's user has it. An error says what to do.
pub type RedisGuard = Handle<(RedisLogin, RedisNeed), Result<Option<String>, String>>;

/// Ends the passwords that Redis users have of their own, as far as a change of the cluster's users is to end their access. It is
/// asked after a change of a password, and before any other change. An error says why they may still hold.
pub type RedisPasswords = Handle<AuthCommand, Result<(), String>>;

/// What a client of the [`RedisGuard`] wants to do.
#[derive(Debug)]
pub enum RedisNeed {
    /// To change members, shards or alarms.
    Administration,
    /// To enable authentication, or to choose who logs in after that. Once it is enabled, the cluster's own permissions decide.
    Users,
    /// To use or delete the copy that a feed makes of the keys with a prefix. It is not checked while authentication is enabled.
    Feed(Bytes),
    /// To read all keys with a prefix. It may also have logged in as one of the cluster's users.
    Prefix(Bytes, Option<Principal>),
}

/// The Redis user that a client of another API has named. A text that the client has not given is empty.
#[derive(Default)]
pub struct RedisLogin {
    /// `default` if empty.
    pub user: String,
    /// That user's password.
    pub password: String,
}

impl std::fmt::Debug for RedisLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedisLogin").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Who may call a method while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenTo {
    /// Any client; the node may still refuse it.
    All,
    /// Any user who has logged in.
    Users,
    /// A user with the role root.
    Root,
}

impl OpenTo {
    /// Checks the user of `node`.
    ///
    /// # Errors
    /// The store's refusal if the user has no access. See also [`NodeClient`].
    pub async fn check(self, node: &NodeClient) -> Result<(), Error> {
        let query = match self {
            OpenTo::All => return Ok(()),
            OpenTo::Users => AuthQuery::SomeUser,
            OpenTo::Root => AuthQuery::Root,
        };
        // The read is serializable, as in etcd, so that operators can repair a cluster without a leader.
        node.query(Query::Auth(query), true).await.map(|_| ())
    }
}
