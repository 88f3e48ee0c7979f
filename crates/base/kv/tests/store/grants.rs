//! Direct grants, login names, policies and tokens.

use quorate_core::Mutants;
use quorate_kv::auth::certificates::{self, RevokedCertificate};
use quorate_kv::auth::grants::{Grants, KeyGrant, LEVEL, LoginKind, LoginName, UserChange};
use quorate_kv::auth::policy::{Policy, PolicyChange, Token};
use quorate_kv::auth::redis::{RedisChange, RedisUser};
use quorate_kv::auth::{Access, AuthCommand, Permission};
use quorate_kv::error::Error;
use quorate_kv::request::{Command, Revision};
use quorate_kv::store::load::Load;
use quorate_kv::store::{AuthDump, Store, hash_of_access};
use quorate_kv::wire::{decode, encode};

use crate::ask::between;
use crate::auth::{add_user, auth, guarded, principal};

fn apply(store: &mut Store, command: AuthCommand) -> Result<(), Error> {
    store.apply(&decode(encode(&Command::Auth(command))).unwrap()).map(drop)
}

/// Gives a user the keys `[t, u)`, a certificate's name and a Redis user.
fn granting(store: &Store, user: &str, certificate: &str) -> AuthCommand {
    let keys = vec![KeyGrant::new(&Permission { range: between("t", "u"), access: Access::Read })];
    let login_names =
        vec![LoginName { kind: LoginKind::Certificate.into(), name: certificate.into() }];
    let (version, set) =
        (store.auth().version(), vec![RedisUser { name: user.into(), ..RedisUser::default() }]);
    AuthCommand::User(Box::new(UserChange {
        version,
        user: user.into(),
        grants: Some(Grants { keys, login_names, ..Grants::default() }),
        redis: Some(RedisChange { version, set, ..RedisChange::default() }),
        ..UserChange::default()
    }))
}

fn grant(store: &mut Store, user: &str, certificate: &str) -> Result<(), Error> {
    let command = granting(store, user, certificate);
    apply(store, command)
}

#[test]
fn a_grant_needs_root_and_its_version_and_joins_the_roles() {
    let mut store = guarded(Mutants::NONE);
    let (alice, command) = (principal(&store, "alice"), granting(&store, "alice", "one"));
    assert_eq!(
        store.authorize(Some(&alice), &Command::Auth(command.clone())),
        Err(Error::PermissionDenied)
    );
    assert!(!store.auth().permits_all(&alice, Access::Read, &between("r", "u")));
    apply(&mut store, command.clone()).unwrap();
    assert!(store.auth().permits_all(&alice, Access::Read, &between("r", "u")));
    assert!(!store.auth().permits_all(&alice, Access::Write, &between("t", "u")));
    assert_eq!(apply(&mut store, command), Err(Error::Conflict));
}

#[test]
fn a_login_name_has_one_user_and_its_removal_ends_logins() {
    let mut store = guarded(Mutants::NONE);
    add_user(&mut store, "bob").unwrap();
    grant(&mut store, "alice", "one").unwrap();
    let (before, alice) = (store.auth().clone(), principal(&store, "alice"));
    assert!(grant(&mut store, "bob", "one").is_err());
    assert_eq!(*store.auth(), before, "no part of a refused change happens");
    grant(&mut store, "alice", "two").unwrap();
    grant(&mut store, "bob", "one").unwrap();
    assert_eq!(store.auth().user_of_login_name(LoginKind::Certificate, "one"), Some("bob"));
    assert!(!store.auth().is_valid(&alice) && store.auth_is_as_kept().unwrap());
}

#[test]
fn grants_and_tokens_are_restored_and_end_with_their_user() {
    let mut store = guarded(Mutants::NONE);
    let empty = hash_of_access(store.auth());
    grant(&mut store, "alice", "one").unwrap();
    let token = Token {
        accessor: "a".into(),
        secret_hash: "hash".into(),
        user: Some("alice".into()),
        ..Token::default()
    };
    let change = PolicyChange {
        version: store.auth().version(),
        set_policies: vec![Policy { id: "p".into(), ..Policy::default() }],
        set_tokens: vec![token],
        bootstrap_index: Some(7),
        ..PolicyChange::default()
    };
    apply(&mut store, AuthCommand::Policies(Box::new(change))).unwrap();

    let mut load = Load::begin(quorate_engine::AnyEngine::in_memory(), Revision(-1)).unwrap();
    load.set_auth(store.dump().auth()).unwrap();
    let mut copy = load.into_store();
    assert!(copy.level() == LEVEL && copy.auth_is_as_kept().unwrap());
    assert!(
        hash_of_access(copy.auth()) == hash_of_access(store.auth())
            && hash_of_access(copy.auth()) != empty
    );
    assert!(copy.auth().policies().token_with_secret(b"hash").is_some());

    auth(&mut store, AuthCommand::DeleteUser("alice".into())).unwrap();
    assert!(store.auth().policies().token_with_secret(b"hash").is_none());
    assert!(
        store.auth().user_of_login_name(LoginKind::Certificate, "one").is_none()
            && store.auth_is_as_kept().unwrap()
    );
}

#[test]
fn ended_names_and_revoked_certificates_wait_for_their_level_and_are_restored() {
    let takes_own_name =
        |store: &Store| store.auth().takes_own_name(LoginKind::Certificate, "alice");
    let mut store = guarded(Mutants::NONE);
    grant(&mut store, "alice", "one").unwrap();
    assert!(takes_own_name(&store), "earlier versions must come to the same records");

    let copy = |dump| {
        let mut load = Load::begin(quorate_engine::AnyEngine::in_memory(), Revision(-1)).unwrap();
        load.set_auth(dump).unwrap();
        load.into_store()
    };
    let revoked =
        ["0A01", "0A"].map(|it| RevokedCertificate { serial: it.into(), ..Default::default() });
    let mut store = copy(AuthDump { revoked: revoked.into(), ..store.dump().auth() });
    assert!(store.level() == certificates::LEVEL && takes_own_name(&store));
    // These grants name no ended name, and still none is dropped.
    grant(&mut store, "alice", "two").unwrap();
    grant(&mut store, "alice", "three").unwrap();
    let mut store = copy(store.dump().auth());
    assert!(!takes_own_name(&store) && store.auth().takes_own_name(LoginKind::Subject, "alice"));
    assert!(
        store.auth().has_ended(LoginKind::Certificate, "one") && store.auth_is_as_kept().unwrap()
    );
    assert_eq!(store.auth().revoked_certificates().len(), 2);

    auth(&mut store, AuthCommand::DeleteUser("alice".into())).unwrap();
    assert!(
        !store.auth().has_ended(LoginKind::Certificate, "one") && store.auth_is_as_kept().unwrap()
    );
}
