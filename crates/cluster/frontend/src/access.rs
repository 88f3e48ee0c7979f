//! Access checks for requests that name no keys. The node itself checks the permissions for keys.

use quorate_kv::auth::AuthQuery;
use quorate_kv::request::Query;
use quorate_node::error::Error;

use crate::node_client::NodeClient;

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
