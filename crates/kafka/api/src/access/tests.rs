//! What ACLs permit.

use proptest::prelude::*;
use quorate_kafka_keyspace::acl::ClientAcls;
use quorate_kv::auth::acl::{Acl, Acls, Effect, Operation, Pattern, ResourceType};

fn acl(effect: Effect, operation: Operation, pattern: Pattern, name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic.into(),
        pattern: pattern.into(),
        name: name.into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: operation.into(),
        effect: effect.into(),
    }
}

fn allow(operation: Operation) -> Acl {
    acl(Effect::Allow, operation, Pattern::Literal, "t")
}

fn may(acls: &[Acl], operation: Operation, topic: &str) -> bool {
    let mut all = Acls::default();
    acls.iter().for_each(|acl| all.insert(acl.clone()));
    ClientAcls::new(&all, "alice", None).operations(ResourceType::Topic, topic).has(operation)
}

proptest! {
    #[test]
    fn a_name_is_permitted_if_an_acl_allows_it_and_none_denies_it(
        rules in prop::collection::vec((any::<[bool; 3]>(), "[aéè*]{1,3}"), 0..8),
        name in "[aéè]{0,4}",
    ) {
        let made = |([denies, is_prefix, is_for_all], name): &([bool; 3], String)| {
            let effect = if *denies { Effect::Deny } else { Effect::Allow };
            let pattern = if *is_prefix { Pattern::Prefixed } else { Pattern::Literal };
            let principal = if *is_for_all { "User:*" } else { "User:alice" }.into();
            Acl { principal, ..acl(effect, Operation::Read, pattern, name) }
        };
        let acls: Vec<_> = rules.iter().map(made).collect();
        let matching = rules.iter().filter(|([_, is_prefix, _], of)| match is_prefix {
            true => name.starts_with(of),
            false => *of == name || of == "*",
        });
        let denials: Vec<bool> = matching.map(|([denies, ..], _)| *denies).collect();
        let is_permitted = !denials.is_empty() && !denials.contains(&true);
        prop_assert_eq!(may(&acls, Operation::Read, &name), is_permitted);
    }
}

#[test]
fn only_an_allowance_implies_describe() {
    let deny = |operation| acl(Effect::Deny, operation, Pattern::Literal, "t");
    let describes = |acls: &[Acl]| may(acls, Operation::Describe, "t");
    assert!(describes(&[allow(Operation::Write)]));
    assert!(describes(&[allow(Operation::Read), deny(Operation::Read)]));
    assert!(!describes(&[allow(Operation::Create), allow(Operation::AlterConfigs)]));
    assert!(!describes(&[allow(Operation::Read), deny(Operation::All)]));
}
