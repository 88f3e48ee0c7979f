//! Keeps this node's [authorizer](quorate_kv::auth::authorizer) in root's store, where the other members find it.

use std::time::Duration;

use quorate_duties::rest::Changing;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_kv::auth::acl::{AccessChange, AccessCommand};
use quorate_kv::auth::authorizer::{Authorizer, AuthorizerChange, LEVEL};
use quorate_kv::auth::{AuthCommand, Principal, ROOT};
use quorate_kv::request::Command;
use quorate_root::error::Error;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Runs until the node stops, because the feature level may rise later, and members may be removed.
pub(crate) async fn keep_published(node: LocalNode, own: Option<Authorizer>) {
    loop {
        match publish(&node, own.as_ref()).await {
            Err(Error::Stopped) => return,
            published => node.rest_if(published.is_ok(), CHECK_EVERY, Changing::STORAGE).await,
        }
    }
}

/// Stores or withdraws this node's authorizer, and withdraws those of former members.
pub(crate) fn publish<'a>(
    node: &'a LocalNode,
    own: Option<&'a Authorizer>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let (users, me) = (node.history(None).await?.auth, node.me().0);
        let stored = users.authorizers();
        if (own.is_none() && stored.is_empty()) || node.status().await?.level < LEVEL {
            return Ok(());
        }
        // The members are read after the users, so a new member is not taken for a former one.
        let members = node.members(false).await?.members;
        let is_kept = |member: u64| {
            members.iter().any(|it| it.node.0 == member) && (member != me || own.is_some())
        };
        let withdrawn =
            Vec::from_iter(stored.iter().map(|it| it.member).filter(|it| !is_kept(*it)));
        let set = own.map(|own| Authorizer { member: me, ..own.clone() });
        let set = set.filter(|it| is_kept(me) && !stored.contains(it));
        if withdrawn.is_empty() && set.is_none() {
            return Ok(());
        }
        let change = Some(AccessChange::Authorizers(AuthorizerChange { withdrawn, set }));
        let command = AuthCommand::Access(Box::new(AccessCommand { host: String::new(), change }));
        as_root(node).command(Command::Auth(command)).await.map(drop)
    })
}

pub(super) fn as_root(node: &LocalNode) -> LocalNode {
    node.on_behalf_of(Principal::new(ROOT.into(), None))
}
