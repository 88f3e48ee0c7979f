//! A feed needs the permissions of its creator for as long as it runs. Otherwise a user that may read the topic would go on
//! seeing keys after the permission for them was taken away.

use std::sync::Arc;

use quorate_duties::LocalNode;
use quorate_kafka_catalog::{FeedDirectory, FeedEntry};
use quorate_kafka_keyspace::KafkaClient;
use quorate_kafka_keyspace::acl::{ClientAcls, GuardedResources};
use quorate_kv::auth::acl::{Operation, ResourceType};
use quorate_kv::auth::quota::ANONYMOUS;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::store::AuthTable;

use crate::{Interruption, etcd};

/// Says whether the creator of a Redis feed may still read its keys.
pub type RedisCheck = Arc<dyn Fn(&AuthTable, &FeedEntry) -> bool + Send + Sync>;

/// To be called between a read and the delivery of its records. `may_read` is asked with the newest users.
pub(crate) async fn check(
    node: &KafkaClient,
    feed: &FeedEntry,
    may_read: &(dyn Fn(&AuthTable, &FeedEntry) -> bool + Send + Sync),
) -> Result<(), Interruption> {
    let known = node.history(None).await?.auth;
    if feed.creator.is_none() && known.redis().users.is_empty() {
        return Ok(());
    }
    // This node's copy may lack a change that was made before the records were written, or before the feed was created.
    let (catalog, users) = (node.catalog(true).await?, node.history(None).await?.auth);
    let topic = catalog.directory().feeds().find(|(_, it)| it.id == feed.id);
    let (topic, _) = topic.ok_or(Interruption::Ended)?;
    let lost = |user: Option<&String>, what: &str| {
        let user = user.map_or("", String::as_str);
        Err(Interruption::Stop(format!("its user {user:?} may no longer {what}")))
    };
    let may_write = |user: Principal| may_deliver(&users, Some(&user), topic);
    if !may_read(&users, feed) {
        lost(feed.redis_user.as_ref().or(feed.creator.as_ref()), "read all keys with its prefix")
    } else if !creator_of(feed).is_none_or(may_write) {
        lost(feed.creator.as_ref(), "write its topic")
    } else {
        Ok(())
    }
}

/// Whether the creator of an etcd feed may still read its keys.
pub(crate) fn may_read_etcd(users: &AuthTable, feed: &FeedEntry) -> bool {
    let Some(creator) = creator_of(feed).filter(|_| users.is_enabled()) else { return true };
    users.may_read(Some(&creator), &etcd::with_prefix(&feed.prefix))
}

/// Whether Kafka's ACLs allow an operation to the user of a command, with those on the subject of its certificate.
pub(crate) fn may(
    users: &AuthTable,
    node: &LocalNode,
    operation: Operation,
    resource: (ResourceType, &str),
) -> bool {
    let user = node.user().filter(|_| users.is_enabled());
    is_allowed(users, (user, node.certificate_subject()), operation, resource)
}

/// Whether a user's feed may write its topic. A running feed has no certificate, and no groups.
pub(crate) fn may_deliver(users: &AuthTable, user: Option<&Principal>, topic: &str) -> bool {
    let user = user.map(Principal::without_groups);
    is_allowed(users, (user.as_ref(), None), Operation::Write, (ResourceType::Topic, topic))
}

fn is_allowed(
    users: &AuthTable,
    (user, subject): (Option<&Principal>, Option<&str>),
    operation: Operation,
    (kind, name): (ResourceType, &str),
) -> bool {
    let authorizer = users.authorizer(None);
    let mut acls = match user {
        _ if !users.is_enabled() && authorizer.is_none() => return true,
        Some(user) if users.has_role(user, ROOT) => return true,
        Some(user) if users.is_valid(user) => {
            let mut acls = ClientAcls::new(users.acls(), &user.user, None).with_roles(users, user);
            if let Some(subject) = subject {
                acls.add_principal(users.acls(), subject);
            }
            acls
        }
        None if !users.is_enabled() => {
            // Other super users are names on the Kafka port, and say nothing about the cluster's users.
            if authorizer.as_ref().is_some_and(|it| it.is_super_user(ANONYMOUS)) {
                return true;
            }
            ClientAcls::anonymous(users.acls(), None)
        }
        _ => return false,
    };
    if user.is_some()
        && authorizer.is_some_and(|it| it.allows_without_acl)
        && !acls.operations(kind, name).has(operation)
    {
        acls.permit_all_but(GuardedResources::of(users));
    }
    acls.operations(kind, name).has(operation)
}

/// No password is checked, so a new one changes nothing.
fn creator_of(feed: &FeedEntry) -> Option<Principal> {
    feed.creator.clone().map(|user| Principal::new(user, None))
}
