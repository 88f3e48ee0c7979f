//! Redis users: they are kept, and open nothing else.

use quorate_core::Mutants;
use quorate_kv::auth::redis::{LEVEL, RedisChange, RedisUser, USERS_MAX};
use quorate_kv::auth::{AuthCommand, Principal, TokenKey};
use quorate_kv::error::Error;
use quorate_kv::request::{Command, Revision};
use quorate_kv::store::Store;
use quorate_kv::store::load::Load;
use quorate_kv::wire::{decode, encode};

use crate::auth::{auth, guarded};

fn user(name: &str) -> RedisUser {
    RedisUser { name: name.into(), rules: vec!["on".into()], ..RedisUser::default() }
}

fn change(store: &mut Store, change: RedisChange) -> Result<(), Error> {
    let command = Command::Auth(AuthCommand::Redis(Box::new(change)));
    store.apply(&decode(encode(&command)).unwrap()).map(drop)
}

fn setting(store: &Store, set: Vec<RedisUser>, is_guarded: bool) -> RedisChange {
    RedisChange { version: store.auth().version(), set, is_guarded, ..RedisChange::default() }
}

#[test]
fn a_change_holds_only_for_its_version_and_within_the_limit_and_makes_no_user_of_the_cluster() {
    let mut store = guarded(Mutants::NONE);
    let first = setting(&store, vec![user("ann")], false);
    change(&mut store, first.clone()).unwrap();
    assert_eq!(change(&mut store, first), Err(Error::AuthOldRevision));
    let many = setting(&store, (0..USERS_MAX).map(|it| user(&it.to_string())).collect(), false);
    assert!(matches!(change(&mut store, many), Err(Error::Unsupported(_))));
    assert!(store.auth().redis().users.len() == 1 && store.auth_is_as_kept().unwrap());
    assert!(!store.auth().is_valid(&Principal::new("ann".into(), None)));
}

#[test]
fn roles_are_ignored_if_authentication_came_after_the_guard_also_in_a_restored_store() {
    let mut store = guarded(Mutants::NONE);
    let guard = setting(&store, vec![user("default")], true);
    change(&mut store, guard).unwrap();
    assert!(!store.auth().redis().ignores_roles);
    auth(&mut store, AuthCommand::Disable).unwrap();
    auth(&mut store, AuthCommand::Enable(TokenKey("other".into()))).unwrap();
    assert!(store.auth().redis().ignores_roles && store.auth_is_as_kept().unwrap());

    let mut load = Load::begin(quorate_engine::AnyEngine::in_memory(), Revision(-1)).unwrap();
    load.set_auth(store.dump().auth()).unwrap();
    let mut copy = load.into_store();
    let redis = copy.auth().redis();
    assert!(
        redis.is_guarded
            && redis.ignores_roles
            && redis.users.get("default").unwrap().rules == ["on"]
    );
    assert!(copy.level() == LEVEL && copy.auth_is_as_kept().unwrap());
}
