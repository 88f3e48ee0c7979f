//! A write of a sharded keyspace, when users and roles change between its evaluation and its commit.

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kv::auth::*;
use quorate_kv::error::Error;
use quorate_kv::ledger::{Commit, LeaseEnd, LedgerCommand, Needs, Route, Span, Write};
use quorate_kv::request::*;
use quorate_kv::store::Store;

use crate::ask::{between, get, key};
use crate::auth::{add_user, auth, delete, grant, guarded, key_of_tokens, principal, put, txn};

const LEASE: LeaseId = LeaseId(7);

/// Root with the users of [`guarded`], one shard and a lease.
fn root() -> Store {
    let mut store = guarded(Mutants::NONE);
    let route = Route { version: 1, directory: "some".into(), live: vec![1], ..Route::default() };
    store.apply(&Command::Ledger(LedgerCommand::Route(route))).unwrap();
    store.apply(&Command::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_seconds: 60 })).unwrap();
    store
}

/// A write that its coordinator has evaluated.
#[derive(Clone)]
struct Evaluated {
    user: Option<Principal>,
    commit: Commit,
}

impl Evaluated {
    /// `bound` are the keys of the lease that the shards have named.
    fn of(root: &Store, user: &str, command: &Command, bound: &[&'static str]) -> Self {
        let user = root.auth().is_enabled().then(|| principal(root, user));
        let bound: Vec<_> = bound.iter().map(|key| (LEASE, Bytes::from(*key))).collect();
        let judge = Store::for_permissions(root.auth().clone(), &bound);
        judge.authorize(user.as_ref(), command).expect("it is permitted when it is evaluated");
        let commit = Commit {
            seen: root.revision().0,
            auth_version: root.auth().version(),
            shards: vec![1],
            writes: vec![Write { span: Span::of(&key("w")), is_deletion: false, lease: None }],
            needs: Some(judge.needs(user.as_ref(), command).unwrap()),
            ..Commit::default()
        };
        Evaluated { user, commit }
    }

    fn is_committed(&self, root: &mut Store) -> bool {
        let command = Command::Ledger(LedgerCommand::Commit(Box::new(self.commit.clone())));
        let command = quorate_kv::wire::decode(quorate_kv::wire::encode(&command)).unwrap();
        match root.authorize(self.user.as_ref(), &command).and_then(|()| root.apply(&command)) {
            Ok(_) => true,
            Err(Error::Conflict) => false,
            Err(other) => panic!("{other}"),
        }
    }
}

fn revoke(range: KeyRange) -> AuthCommand {
    AuthCommand::RevokePermission { role: "some".into(), range }
}

fn plain_put() -> Command {
    Command::Put(put("w", false, 0))
}

#[test]
fn a_change_that_leaves_the_permissions_stops_only_a_commit_without_needs() {
    for user in ["alice", "root"] {
        let mut root = root();
        let mut write = Evaluated::of(&root, user, &plain_put(), &[]);
        add_user(&mut root, "bob").unwrap();
        auth(&mut root, revoke(between("r", "s"))).unwrap();
        assert!(write.is_committed(&mut root));
        let (_, kept) = root.ledger().unwrap().commits_of(1, Revision(0)).next().unwrap();
        assert_eq!(kept.needs, None);
        write.commit.needs = None;
        assert!(!write.is_committed(&mut root));
    }
}

#[test]
fn a_commit_is_refused_after_each_change_that_would_refuse_its_request() {
    let nested = Operation::Txn(txn(Vec::new(), vec![Operation::Range(get(key("s")))]));
    let commands = [
        plain_put(),
        Command::Put(put("w", true, 0)),
        Command::DeleteRange(delete(between("w", "x"), false)),
        Command::DeleteRange(delete(between("w", "w5"), true)),
        Command::Txn(txn(vec![Operation::Put(put("w", false, 0))], vec![nested])),
    ];
    let narrow = Some(Permission { range: between("w", "x"), access: Access::Read });
    let changes = [
        revoke(between("r", "s")),
        revoke(between("s", "t")),
        revoke(between("w", "w5")),
        revoke(between("w", "x")),
        AuthCommand::GrantPermission { role: "some".into(), permission: narrow },
        AuthCommand::RevokeRole { user: "alice".into(), role: "some".into() },
        AuthCommand::DeleteRole("some".into()),
        AuthCommand::DeleteUser("alice".into()),
        AuthCommand::ChangePassword { name: "alice".into(), password: PasswordHash("new".into()) },
        AuthCommand::Disable,
    ];
    let mut outcomes = Vec::new();
    for command in &commands {
        for change in &changes {
            let mut root = root();
            grant(&mut root, "some", between("w", "w5"), Access::Read).unwrap();
            let write = Evaluated::of(&root, "alice", command, &[]);
            auth(&mut root, change.clone()).unwrap();
            let is_permitted = root.authorize(write.user.as_ref(), command).is_ok();
            assert_eq!(write.is_committed(&mut root), is_permitted, "{command:?}, {change:?}");
            outcomes.push(is_permitted);
        }
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}

#[test]
fn a_write_from_before_authentication_was_enabled_is_not_committed_after_it() {
    let mut root = root();
    auth(&mut root, AuthCommand::Disable).unwrap();
    let write = Evaluated::of(&root, "", &plain_put(), &[]);
    add_user(&mut root, "bob").unwrap();
    assert!(write.is_committed(&mut root));
    auth(&mut root, AuthCommand::Enable(key_of_tokens())).unwrap();
    assert!(!write.is_committed(&mut root));
}

#[test]
fn a_write_with_a_lease_needs_the_bound_keys_that_the_shards_did_not_name() {
    for command in [Command::Put(put("w", false, LEASE.0)), Command::LeaseRevoke(LEASE)] {
        let mut root = root();
        grant(&mut root, "some", between("a", "c"), Access::Write).unwrap();
        grant(&mut root, "some", between("c", "e"), Access::Write).unwrap();
        // `d` may be bound too: it is permitted without a gap from `b` on.
        let write = Evaluated::of(&root, "alice", &command, &["b"]);
        add_user(&mut root, "bob").unwrap();
        assert!(write.is_committed(&mut root));
        auth(&mut root, revoke(between("c", "e"))).unwrap();
        assert!(!write.is_committed(&mut root));
    }
}

#[test]
fn a_user_that_may_write_all_keys_needs_them_all_for_a_lease() {
    let mut root = root();
    let all = KeyRange { start: Bytes::from_static(&[0]), end: RangeEnd::Unbounded };
    grant(&mut root, "some", all.clone(), Access::Write).unwrap();
    let write = Evaluated::of(&root, "alice", &Command::LeaseRevoke(LEASE), &[]);
    add_user(&mut root, "bob").unwrap();
    assert!(write.is_committed(&mut root));
    auth(&mut root, revoke(all)).unwrap();
    assert!(!write.is_committed(&mut root));
}

#[test]
fn an_expiry_needs_no_user() {
    let root = root();
    let ending = Some(LeaseEnd { lease: LEASE.0, witness: None, is_expiry: true });
    let commit = Commit { ending, needs: Some(Needs::default()), ..Commit::default() };
    let command = Command::Ledger(LedgerCommand::Commit(Box::new(commit)));
    assert_eq!(root.authorize(None, &command), Ok(()));
}
