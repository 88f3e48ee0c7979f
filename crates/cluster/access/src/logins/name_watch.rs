//! Ends the streams and waits of a client that has logged in by its user's own name.
//!
//! The principal of such a client has no revision, so root cannot tell that its login has ended.

use std::future::pending;
use std::sync::Arc;

use quorate_duties::BoxFuture;
use quorate_kv::store::AuthTable;
use tokio::sync::watch;

use super::Identity;

/// Follows the user of one identity.
#[derive(Clone)]
pub struct NameWatch {
    tables: watch::Receiver<Arc<AuthTable>>,
    identity: Identity,
    /// The user that the identity has had by that user's own name.
    user: Option<String>,
}

impl NameWatch {
    pub(super) fn new(tables: watch::Receiver<Arc<AuthTable>>, identity: Identity) -> Self {
        let mut watch = NameWatch { tables, identity, user: None };
        watch.has_ended();
        watch
    }

    /// Ends when the user no longer takes the identity. Without a watch, it never ends.
    pub fn ended(watch: Option<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(mut watch) = watch else { return pending().await };
            while !watch.has_ended() {
                if watch.tables.changed().await.is_err() {
                    return pending().await;
                }
            }
        })
    }

    /// Root itself refuses a user that was deleted.
    fn has_ended(&mut self) -> bool {
        let table = self.tables.borrow_and_update().clone();
        let found = self.identity.principal(&table);
        let is_lost = |user: &String| {
            table.has_user(user) && found.as_ref().is_none_or(|it| it.user != *user)
        };
        let has_ended = table.is_enabled() && self.user.as_ref().is_some_and(is_lost);
        if self.user.is_none() {
            self.user = found.filter(|it| it.checked_at.is_none()).map(|it| it.user);
        }
        has_ended
    }
}

impl std::fmt::Debug for NameWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NameWatch")
    }
}
