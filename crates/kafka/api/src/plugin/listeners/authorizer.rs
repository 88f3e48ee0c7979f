//! Reads a node's authorizer and its super users.

use quorate_kv::auth::acl::{ACL_NAME_BYTES_MAX, USER_PREFIX};
use quorate_kv::auth::authorizer::Authorizer;
use quorate_settings::Review;

use super::names::OF_AUTHORIZER;
use crate::properties::{Properties, Property};

/// Kafka's own authorizers, of KRaft and of ZooKeeper. They decide alike.
const CLASSES: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];
/// The super users of all members share one record of root's store.
const SUPER_USERS_BYTES_MAX: usize = 16 * ACL_NAME_BYTES_MAX;

/// The node's authorizer, unless it has none or the settings wait.
pub(crate) fn take(properties: &mut Properties, review: &mut Review) -> Option<Authorizer> {
    let [class, super_users, everyone] =
        OF_AUTHORIZER.map(|name| properties.take(name).filter(|it| !it.value.is_empty()));
    let Some(class) = class else {
        for unused in super_users.iter().chain(&everyone) {
            review.ignore(
                unused.origin(),
                "as in Kafka, it has no effect without authorizer.class.name",
            );
        }
        return None;
    };
    let mut accept = |setting: &Property, is_valid: bool, effect: &str, form: &str| {
        if !is_valid {
            review.refuse(setting.origin(), form);
        }
        is_valid && review.takes_effect(setting.origin(), effect)
    };
    let mut authorizer = Authorizer::default();
    let form = format!("Quorate runs no Java classes; write {}", CLASSES[0]);
    let is_on = accept(&class, CLASSES.contains(&class.value.as_str()), "ACLs are enforced", &form);
    if let Some(list) = &super_users {
        let entries = list.value.split(';').map(str::trim).filter(|it| !it.is_empty());
        let names: Option<Vec<String>> =
            entries.map(|it| it.strip_prefix(USER_PREFIX).map(String::from)).collect();
        let is_valid = names.is_some() && list.value.len() <= SUPER_USERS_BYTES_MAX;
        let form = "write User:NAME for each user, with semicolons between them, in at most 16 KiB";
        if accept(list, is_valid, "these users may do everything on the Kafka port", form) {
            authorizer.super_users = names.unwrap_or_default();
        }
    }
    if let Some(setting) = &everyone {
        let value = setting.value.to_ascii_lowercase().parse::<bool>();
        let effect = "it decides whether clients with a login may use what no ACL is about";
        authorizer.allows_without_acl =
            accept(setting, value.is_ok(), effect, "write true or false") && value == Ok(true);
    }
    is_on.then_some(authorizer)
}
