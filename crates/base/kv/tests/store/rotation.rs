//! The key that signs tokens: its rotation, and its way out of the cluster.

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_kv::auth::acl::{AccessChange, AccessCommand};
use quorate_kv::auth::rotation::KeyRotation;
use quorate_kv::auth::{AuthCommand, Principal, TokenKey};
use quorate_kv::error::Error;
use quorate_kv::request::Command;
use quorate_kv::store::Store;
use quorate_kv::wire;

use crate::auth::{auth, guarded, key_of_tokens};

fn rotation(key: &'static str, is_first: bool) -> AuthCommand {
    let change = Some(AccessChange::RotateKey(KeyRotation { key: key.into(), is_first }));
    AuthCommand::Access(Box::new(AccessCommand { host: String::new(), change }))
}

fn login(store: &Store, user: &str) -> Principal {
    Principal::new(user.into(), Some(store.auth().revision()))
}

fn stand_in(_: &[u8]) -> Bytes {
    "stand-in".into()
}

#[test]
fn the_first_key_counts_once_and_only_an_operator_ends_logins() {
    let mut store = guarded(Mutants::NONE);
    let alice = login(&store, "alice");
    auth(&mut store, rotation("first", true)).unwrap();
    auth(&mut store, rotation("late", true)).unwrap();
    assert_eq!(store.auth().token_key(), Some(&TokenKey("first".into())));
    assert!(store.auth().is_valid(&alice));

    store.note_archived_key();
    assert!(store.auth().is_key_archived() && store.auth_is_as_kept().unwrap());
    let command = Command::Auth(rotation("next", false));
    assert_eq!(store.authorize(Some(&alice), &command), Err(Error::PermissionDenied));
    store.apply(&command).unwrap();
    assert!(!store.auth().is_valid(&alice) && store.auth().is_valid(&login(&store, "alice")));
    assert!(!store.auth().is_key_archived() && store.auth_is_as_kept().unwrap());

    auth(&mut store, AuthCommand::Disable).unwrap();
    assert_eq!(auth(&mut store, rotation("none", false)), Err(Error::AuthNotEnabled));
}

#[test]
fn entries_and_snapshots_that_leave_have_a_stand_in_and_nothing_else_changes() {
    let mut store = guarded(Mutants::NONE);
    let root = login(&store, "root");
    let entry = |command| wire::encode_for(Some(&root), &Command::Auth(command));
    let withheld = |command| wire::without_secrets(&entry(command), &stand_in);
    let enable = AuthCommand::Enable(TokenKey(stand_in(b"")));
    assert_eq!(withheld(AuthCommand::Enable(key_of_tokens())), Some(entry(enable)));
    assert_eq!(withheld(rotation("secret", true)), Some(entry(rotation("stand-in", true))));
    assert_eq!(withheld(AuthCommand::Disable), None);

    // Such short chunks cut the record in two.
    let mut reader = store.snapshot_without_secrets(1, &stand_in).unwrap();
    let mut copy = Store::in_memory();
    let mut writer = copy.import().unwrap();
    while let Some(chunk) = reader.read().unwrap() {
        writer.add(&chunk).unwrap();
    }
    copy.adopt(writer).unwrap();
    assert_eq!(store.auth().token_key(), Some(&key_of_tokens()));
    store.disown_token_key(&stand_in);
    assert_eq!(copy.auth(), store.auth());
}
