//! The policy and the token that always exist, and the rules of identities. The two records are stored only after a change.

use std::sync::{Arc, LazyLock};

use quorate_kv::auth::policy::{Disposition, Identity, Policies, Policy, Resource, Rule, Token};

use super::{counts_in, rules};

/// The id of the policy `global-management`.
pub const MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// The accessor of the token whose rights a request without a login has.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// The word in a policy for each resource that has names.
pub const NAMED_RESOURCES: [(&str, Resource); 5] = [
    ("agent", Resource::Agent),
    ("key", Resource::Key),
    ("node", Resource::Node),
    ("service", Resource::Service),
    ("session", Resource::Session),
];

static MANAGEMENT_POLICY: LazyLock<Arc<Policy>> = LazyLock::new(|| {
    let mut text = String::from("acl = \"write\"\n");
    let mut all = vec![Rule::new(Resource::Acl, "", false, Disposition::Write)];
    for (word, resource) in NAMED_RESOURCES {
        text += &format!("{word}_prefix \"\" {{ policy = \"write\" }}\n");
        all.push(Rule::new(resource, "", true, Disposition::Write));
    }
    Arc::new(Policy {
        id: MANAGEMENT.into(),
        name: "global-management".into(),
        description: "All rights in the service registry".into(),
        text,
        rules: rules::normalize(all),
        datacenters: Vec::new(),
        create_index: 1,
        modify_index: 1,
    })
});

static ANONYMOUS_TOKEN: LazyLock<Arc<Token>> = LazyLock::new(|| {
    let (accessor, description) = (ANONYMOUS.into(), "Anonymous Token".into());
    Arc::new(Token { accessor, description, create_index: 1, modify_index: 1, ..Token::default() })
});

/// A policy by its id.
pub fn policy<'a>(stored: &'a Policies, id: &str) -> Option<&'a Arc<Policy>> {
    stored.policies.get(id).or_else(|| (id == MANAGEMENT).then(|| &*MANAGEMENT_POLICY))
}

/// All policies.
pub fn policies(stored: &Policies) -> impl Iterator<Item = &Arc<Policy>> {
    policy(stored, MANAGEMENT)
        .into_iter()
        .chain(stored.policies.values().filter(|it| it.id != MANAGEMENT))
}

/// A policy by its name, in any case.
pub fn policy_named<'a>(stored: &'a Policies, name: &str) -> Option<&'a Arc<Policy>> {
    let built_in = || policy(stored, MANAGEMENT).filter(|it| it.name.eq_ignore_ascii_case(name));
    stored.policy_named(name).or_else(built_in)
}

/// The token with an accessor, unless it has expired.
pub fn token<'a>(stored: &'a Policies, accessor: &str, now_ms: u64) -> Option<&'a Arc<Token>> {
    if accessor == ANONYMOUS {
        return Some(anonymous(stored));
    }
    stored.tokens.get(accessor).filter(|it| !has_expired(it, now_ms))
}

/// The anonymous token. It has no hash of a secret.
pub fn anonymous(stored: &Policies) -> &Arc<Token> {
    stored.tokens.get(ANONYMOUS).unwrap_or(&*ANONYMOUS_TOKEN)
}

/// The tokens that have not expired.
pub fn tokens(stored: &Policies, now_ms: u64) -> impl Iterator<Item = &Arc<Token>> {
    let others = stored
        .tokens
        .values()
        .filter(move |it| it.accessor != ANONYMOUS && !has_expired(it, now_ms));
    [anonymous(stored)].into_iter().chain(others)
}

/// Whether a token's time is over. It counts as absent then.
pub fn has_expired(token: &Token, now_ms: u64) -> bool {
    token.expires_at_ms.is_some_and(|end_ms| end_ms <= now_ms)
}

/// An identity may write its own service or node, and discover all services.
pub(super) fn identity_rules(
    services: &[Identity],
    nodes: &[Identity],
    datacenter: &str,
) -> Vec<Rule> {
    let write = |resource, name: &str| Rule::new(resource, name, false, Disposition::Write);
    let read_all = |resource| Rule::new(resource, "", true, Disposition::Read);
    let mut all = Vec::new();
    for service in services.iter().filter(|it| counts_in(datacenter, &it.datacenters)) {
        let proxy = format!("{}-sidecar-proxy", service.name);
        all.extend([write(Resource::Service, &service.name), write(Resource::Service, &proxy)]);
        all.extend([read_all(Resource::Service), read_all(Resource::Node)]);
    }
    for node in nodes.iter().filter(|it| counts_in(datacenter, &it.datacenters)) {
        all.extend([write(Resource::Node, &node.name), read_all(Resource::Service)]);
    }
    all
}
