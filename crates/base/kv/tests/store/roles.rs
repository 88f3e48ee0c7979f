//! Roles on all APIs, groups, batches, second passwords, and the cost of a change.

use quorate_core::Mutants;
use quorate_kv::auth::acl::{Acl, Effect, Operation, Pattern, ResourceType};
use quorate_kv::auth::grants::{Grants, KeyGrant, LoginKind, LoginName, UserChange};
use quorate_kv::auth::policy::{Policy, PolicyChange, Token};
use quorate_kv::auth::redis::{RedisChange, RedisUser};
use quorate_kv::auth::roles::{AuthBatch, PasswordOverlap, RoleDefinition, RoleGrants};
use quorate_kv::auth::shared_map::steps;
use quorate_kv::auth::{Access, AuthCommand, PasswordHash, Permission, Principal, ROOT};
use quorate_kv::error::Error;
use quorate_kv::request::Command;
use quorate_kv::store::Store;
use quorate_kv::wire::{decode, encode};

use crate::ask::between;
use crate::auth::{guarded, principal};

fn apply(store: &mut Store, command: AuthCommand) -> Result<(), Error> {
    store.apply(&decode(encode(&Command::Auth(command))).unwrap()).map(drop)
}

fn keys() -> Vec<KeyGrant> {
    vec![KeyGrant::new(&Permission { range: between("t", "u"), access: Access::Read })]
}

fn team(groups: &[&str]) -> AuthCommand {
    let groups = groups.iter().map(|it| it.to_string()).collect();
    let grants = RoleGrants { groups, ..RoleGrants::default() };
    AuthCommand::SetRole(Box::new(RoleDefinition { name: "team".into(), keys: keys(), grants }))
}

#[test]
fn a_group_gives_its_roles_while_it_is_attached_and_its_name_gives_nothing() {
    let mut store = guarded(Mutants::NONE);
    let login = |user: &str| Principal {
        groups: vec!["dev".into(), ROOT.into()],
        ..Principal::new(user.into(), None)
    };
    let may_read =
        |store: &Store, user| store.auth().may_read(Some(&login(user)), &between("t", "u"));
    apply(&mut store, team(&["dev"])).unwrap();
    assert!(may_read(&store, "alice") && may_read(&store, "oidc:bob") && !may_read(&store, "bob"));
    assert!(!store.auth().has_role(&login("oidc:bob"), ROOT) && store.auth_is_as_kept().unwrap());
    apply(&mut store, team(&[])).unwrap();
    assert!(!may_read(&store, "alice") && !store.auth().is_valid(&login("oidc:bob")));
}

#[test]
fn a_refused_batch_leaves_nothing() {
    let mut store = guarded(Mutants::NONE);
    let before = store.auth().clone();
    let commands = vec![
        team(&["dev"]),
        AuthCommand::DeleteUser("alice".into()),
        AuthCommand::DeleteUser(ROOT.into()),
    ];
    let batch = AuthCommand::Batch(AuthBatch { version: before.version(), commands });
    assert_eq!(apply(&mut store, batch), Err(Error::InvalidAuthMgmt));
    assert!(*store.auth() == before && store.auth_is_as_kept().unwrap());
}

#[test]
fn the_end_of_an_old_password_ends_only_the_logins_with_it() {
    let mut store = guarded(Mutants::NONE);
    let overlap = |hash: Option<&str>| {
        let (user, hash) = ("alice".into(), hash.map(String::from));
        AuthCommand::Overlap(Box::new(PasswordOverlap { user, hash, verifiers: Vec::new() }))
    };
    let early = principal(&store, "alice");
    apply(&mut store, overlap(Some("new"))).unwrap();
    assert!(apply(&mut store, overlap(Some("third"))).is_err() && store.auth_is_as_kept().unwrap());
    let late = Principal::new("alice".into(), store.auth().old_password("alice").map(|it| it.1));
    let logins = [early, late, principal(&store, "alice")];
    assert!(logins.iter().all(|it| store.auth().is_valid(it)));
    apply(&mut store, overlap(None)).unwrap();
    assert_eq!(logins.map(|it| store.auth().is_valid(&it)), [false, false, true]);
}

/// Adds a user with records of every kind. A node holds a copy of the users during each change.
fn add_person(store: &mut Store, name: &str) {
    let mut change = |make: &dyn Fn(u64) -> AuthCommand| {
        let copy = store.auth().clone();
        apply(store, make(copy.version())).unwrap();
    };
    change(&|_| AuthCommand::AddUser {
        name: name.into(),
        password: Some(PasswordHash("hash".into())),
    });
    change(&|_| AuthCommand::AddRole(name.into()));
    change(&|version| {
        let login_names = vec![LoginName { kind: LoginKind::Subject.into(), name: name.into() }];
        let set = vec![RedisUser { name: name.into(), ..RedisUser::default() }];
        let acl = Acl {
            resource_type: ResourceType::Topic.into(),
            pattern: Pattern::Literal.into(),
            name: name.into(),
            principal: format!("User:{name}"),
            host: "*".into(),
            operation: Operation::Read.into(),
            effect: Effect::Allow.into(),
        };
        let grants = Grants { keys: keys(), login_names, ..Grants::default() };
        AuthCommand::User(Box::new(UserChange {
            version,
            user: name.into(),
            grants: Some(grants),
            created_acls: vec![acl],
            redis: Some(RedisChange { version, set, ..RedisChange::default() }),
            ..UserChange::default()
        }))
    });
    change(&|version| {
        let (accessor, secret_hash) = (name.to_owned(), name.to_owned().into());
        let token = Token {
            accessor,
            secret_hash,
            user: Some(name.into()),
            expires_at_ms: Some(9),
            ..Token::default()
        };
        let set_policies = vec![Policy { id: name.into(), name: name.into(), ..Policy::default() }];
        AuthCommand::Policies(Box::new(PolicyChange {
            version,
            set_policies,
            set_tokens: vec![token],
            ..PolicyChange::default()
        }))
    });
}

/// A step is a node of a map that is built or iterated over. Reading all records at each change would take 100 times the steps.
#[test]
fn ten_times_the_users_and_tokens_take_little_more_than_ten_times_the_steps() {
    let [few, many] = [200, 2000].map(|count| {
        let (mut store, before) = (guarded(Mutants::NONE), steps());
        (0..count).for_each(|number| add_person(&mut store, &format!("user-{number}")));
        for number in 0..count {
            assert!(store.auth().policies().expired_tokens(8).is_empty());
            apply(&mut store, AuthCommand::DeleteUser(format!("user-{number}"))).unwrap();
        }
        let taken = steps() - before;
        assert!(store.auth().policies().tokens.is_empty() && store.auth_is_as_kept().unwrap());
        taken
    });
    assert!((10 * few..16 * few).contains(&many), "{few} steps, and then {many}");
}
