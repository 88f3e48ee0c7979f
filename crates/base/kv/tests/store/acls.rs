//! ACLs, SCRAM verifiers, quotas and kept behaviours: who changes them, and that they are kept.

use quorate_core::Mutants;
use quorate_kv::auth::acl::{
    ACLS_MAX, AccessChange, AccessCommand, Acl, AclList, CLUSTER_NAME, Effect, LEVEL, Operation,
    Pattern, ResourceType, VerifierChange,
};
use quorate_kv::auth::quota::{self, Quota, QuotaChange, QuotaKey, QuotaKind};
use quorate_kv::auth::scram::{Mechanism, Verifier};
use quorate_kv::auth::{AuthCommand, PasswordHash, Principal};
use quorate_kv::behaviours::Behaviours;
use quorate_kv::error::Error;
use quorate_kv::request::{Command, Level, RaiseLevelRequest, Revision, TXN_OPERATIONS_MAX};
use quorate_kv::store::Store;
use quorate_kv::store::load::Load;
use quorate_kv::validate::validate;
use quorate_kv::wire::{decode, encode};

use crate::auth::{auth, guarded};

const HOST: &str = "10.1.2.3";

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

fn command(change: AccessChange) -> Command {
    let command = AccessCommand { host: HOST.into(), change: Some(change) };
    Command::Auth(AuthCommand::Access(Box::new(command)))
}

/// Takes a command through the checks and the encoding of the log.
fn apply(store: &mut Store, command: &Command) -> Result<(), Error> {
    validate(command, TXN_OPERATIONS_MAX)?;
    store.apply(&decode(encode(command)).unwrap()).map(|_| ())
}

fn create(acls: &[Acl]) -> Command {
    command(AccessChange::CreateAcls(AclList { acls: acls.to_vec() }))
}

fn with(acls: &[Acl]) -> Store {
    let mut store = guarded(Mutants::NONE);
    apply(&mut store, &create(acls)).unwrap();
    store
}

fn verifier(mechanism: Mechanism) -> Verifier {
    let key = bytes::Bytes::from(vec![7; mechanism.key_bytes()]);
    let (mechanism, salt) = (mechanism.into(), "salt".into());
    Verifier { mechanism, iterations: 4096, salt, stored_key: key.clone(), server_key: key }
}

fn change_verifiers(user: &str, deleted: &[Mechanism], set: &[Mechanism]) -> Command {
    command(AccessChange::Verifiers(VerifierChange {
        user: user.into(),
        deleted: deleted.iter().map(|it| i32::from(*it)).collect(),
        set: set.iter().copied().map(verifier).collect(),
    }))
}

#[test]
fn a_host_is_an_address_or_a_network() {
    for (host, inside, outside) in [
        ("10.1.2.3", "::ffff:10.1.2.3", "10.1.2.2"),
        ("10.0.0.0/15", "10.1.255.255", "10.2.0.0"),
        ("0.0.0.0/0", "255.0.0.0", "::1"),
        ("0:0:0:0:0:0:0:1", "::1", "0.0.0.1"),
        ("fd00::/8", "fdff::1", "fe00::"),
    ] {
        let acl = Acl { host: host.into(), ..allow(Operation::Read) };
        assert!(acl.fault().is_none() && acl.is_for(inside.parse().ok()), "{host}");
        assert!(!acl.is_for(outside.parse().ok()), "{host}");
    }
    for host in ["", "db.example", "10.0.0.0/33", "10.0.0.0/", "::ffff:10.0.0.0/104"] {
        assert!(Acl { host: host.into(), ..allow(Operation::Read) }.fault().is_some(), "{host}");
    }
}

#[test]
fn the_permission_to_change_access_is_checked_when_the_change_is_applied() {
    let alter = Acl {
        resource_type: ResourceType::Cluster.into(),
        name: CLUSTER_NAME.into(),
        ..allow(Operation::Alter)
    };
    let alice = Principal::new("alice".into(), None);
    let may = |store: &Store, command: Command| store.authorize(Some(&alice), &command).is_ok();
    assert!(!may(&with(&[Acl { host: "10.0.0.9".into(), ..alter.clone() }]), create(&[])));
    let denial = Acl {
        principal: "User:*".into(),
        pattern: Pattern::Prefixed.into(),
        operation: Operation::All.into(),
        effect: Effect::Deny.into(),
        ..alter.clone()
    };
    assert!(!may(&with(&[alter.clone(), denial]), create(&[])));
    let of_topic = Acl { resource_type: ResourceType::Topic.into(), ..alter.clone() };
    assert!(!may(&with(&[of_topic]), create(&[])));
    let mut store = with(std::slice::from_ref(&alter));
    assert!(may(&store, create(&[])) && store.authorize(None, &create(&[])).is_err());
    assert!(may(&store, change_verifiers("new", &[], &Mechanism::ALL)));
    assert!(!may(&store, change_verifiers("root", &[], &Mechanism::ALL)));
    apply(&mut store, &command(AccessChange::DeleteAcls(AclList { acls: vec![alter] }))).unwrap();
    assert!(!may(&store, create(&[])) && store.auth_is_as_kept().unwrap());
}

#[test]
fn no_verifier_outlives_its_password() {
    let mut store = guarded(Mutants::NONE);
    let count = |store: &Store, user| store.auth().verifiers(user).map(<[_]>::len);
    let (name, password) = (String::from("alice"), PasswordHash("new".into()));
    let verifiers = Mechanism::ALL.map(verifier).to_vec();
    let set = AuthCommand::SetPassword {
        name: name.clone(),
        is_new: false,
        password: password.clone(),
        verifiers,
    };
    apply(&mut store, &Command::Auth(set)).unwrap();
    assert_eq!(count(&store, "alice"), Some(2));
    auth(&mut store, AuthCommand::ChangePassword { name, password }).unwrap();
    assert_eq!(count(&store, "alice"), Some(0));

    apply(&mut store, &change_verifiers("bob", &[], &[Mechanism::Sha256])).unwrap();
    let login = Principal::new("bob".into(), Some(store.auth().revision()));
    apply(&mut store, &change_verifiers("bob", &[], &[Mechanism::Sha512])).unwrap();
    assert!(store.auth().is_valid(&login));
    let delete = change_verifiers("bob", &[Mechanism::Sha256], &[]);
    apply(&mut store, &delete).unwrap();
    assert!(!store.auth().is_valid(&login));
    assert_eq!(apply(&mut store, &delete), Err(Error::UserNotFound));
    apply(&mut store, &change_verifiers("bob", &[Mechanism::Sha512], &[])).unwrap();
    assert_eq!(count(&store, "bob"), None);
}

#[test]
fn acls_are_bounded() {
    let named = |number: usize| Acl { name: number.to_string(), ..allow(Operation::Read) };
    let mut store = with(&[named(0)]);
    let refused = apply(&mut store, &create(&(1..=ACLS_MAX).map(named).collect::<Vec<_>>()));
    assert!(matches!(refused, Err(Error::Unsupported(_))));
    assert_eq!(store.auth().acls().iter().count(), 1);
}

#[test]
fn acls_and_verifiers_are_stored_and_restored_with_their_level() {
    let mut store = with(&[allow(Operation::Read), allow(Operation::All)]);
    apply(&mut store, &change_verifiers("alice", &[], &Mechanism::ALL)).unwrap();
    assert!(store.auth_is_as_kept().unwrap());
    let mut load = Load::begin(quorate_engine::AnyEngine::in_memory(), Revision(-1)).unwrap();
    load.set_auth(store.dump().auth()).unwrap();
    let mut copy = load.into_store();
    assert_eq!(copy.auth().acls(), store.auth().acls());
    assert_eq!(copy.auth().verifiers("alice"), Some(&Mechanism::ALL.map(verifier)[..]));
    assert!(copy.level() == LEVEL && copy.auth_is_as_kept().unwrap());
}

fn set_quota(user: &str, kind: QuotaKind) -> Command {
    let key = QuotaKey { user: Some(user.into()), client_id: None, kind: kind.into() };
    command(AccessChange::Quotas(QuotaChange { quotas: vec![Quota { key, per_second: 5 }] }))
}

#[test]
fn an_acl_permits_only_changes_of_the_quotas_on_topics() {
    let alice = Principal::new("alice".into(), None);
    let may = |operation, kind| {
        let acl = Acl {
            resource_type: ResourceType::Cluster.into(),
            name: CLUSTER_NAME.into(),
            ..allow(operation)
        };
        with(&[acl]).authorize(Some(&alice), &set_quota("alice", kind)).is_ok()
    };
    assert!(may(Operation::AlterConfigs, QuotaKind::ProducedBytes));
    assert!(!may(Operation::Alter, QuotaKind::ProducedBytes));
    assert!(!may(Operation::All, QuotaKind::Requests));
}

#[test]
fn quotas_are_restored_with_their_level_and_end_with_their_user() {
    let mut store = guarded(Mutants::NONE);
    for user in ["", "alice", "alice2"] {
        apply(&mut store, &set_quota(user, QuotaKind::Requests)).unwrap();
    }
    assert!(store.auth_is_as_kept().unwrap());
    let mut load = Load::begin(quorate_engine::AnyEngine::in_memory(), Revision(-1)).unwrap();
    load.set_auth(store.dump().auth()).unwrap();
    let copy = load.into_store();
    assert!(copy.level() == quota::LEVEL && copy.auth().quotas() == store.auth().quotas());
    auth(&mut store, AuthCommand::DeleteUser("alice".into())).unwrap();
    assert!(store.auth().quotas().len() == 2 && store.auth_is_as_kept().unwrap());
}

fn raise(store: &mut Store, level: u32, kept: u32) {
    let raise = RaiseLevelRequest { level: Level(level), term: 1, kept: Behaviours(kept) };
    store.apply(&decode(encode(&Command::RaiseLevel(raise))).unwrap()).unwrap();
}

#[test]
fn only_the_rise_to_their_level_sets_the_kept_behaviours_and_a_restore_keeps_the_choice() {
    let mut store = guarded(Mutants::NONE);
    let revision = store.auth().revision();
    raise(&mut store, 20, 0b1);
    assert_eq!(store.auth().kept_behaviours(), Behaviours::NONE);
    raise(&mut store, 21, 0b111);
    apply(&mut store, &command(AccessChange::Adopt(0b1010))).unwrap();
    raise(&mut store, 21, 0b111);
    assert_eq!(store.auth().kept_behaviours(), Behaviours(0b101));
    assert!(store.auth().revision() == revision && store.auth_is_as_kept().unwrap());

    let mut load = Load::begin(quorate_engine::AnyEngine::in_memory(), Revision(-1)).unwrap();
    load.set_auth(store.dump().auth()).unwrap();
    let mut copy = load.into_store();
    assert_eq!((copy.level(), copy.auth().kept_behaviours()), (Level(21), Behaviours(0b101)));
    assert!(copy.auth_is_as_kept().unwrap());
}

#[test]
fn no_acl_permits_the_choice_of_behaviours() {
    let all = Acl {
        resource_type: ResourceType::Cluster.into(),
        name: CLUSTER_NAME.into(),
        ..allow(Operation::All)
    };
    let store = with(&[all]);
    let may = |user: &str| {
        let user = Principal::new(user.into(), None);
        store.authorize(Some(&user), &command(AccessChange::Adopt(1))).is_ok()
    };
    assert!(may("root") && !may("alice"));
}
