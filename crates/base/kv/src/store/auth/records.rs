//! Users and roles as records of the engine. The keys are in the [module's doc](super).

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_engine::EngineError;

use super::roles::Role;
use super::table::{AuthTable, Settings};
use crate::auth::acl::Acl;
use crate::auth::authorizer::Authorizer;
use crate::auth::certificates::RevokedCertificate;
use crate::auth::grants::{Grants, KeyGrant};
use crate::auth::policy::PolicyChange;
use crate::auth::quota::{Quota, QuotaKey};
use crate::auth::redis::RedisUser;
use crate::auth::roles::{OldPassword, RoleGrants};
use crate::auth::scram::Verifier;
use crate::auth::{PasswordHash, TokenKey, User};
use crate::behaviours::Behaviours;
use crate::store::layout::{Bounds, damaged};
use crate::store::map::Map;

pub(super) const SETTINGS_KEY: &[u8] = b"a";
const ACL: u8 = b'e';
const ROLE: u8 = b'p';
const USER: u8 = b'u';
const REDIS_USER: u8 = b'v';
const QUOTA: u8 = b'w';
const POLICY: u8 = b'x';
const TOKEN: u8 = b'y';
const REVOCATION: u8 = b'z';

#[derive(Clone, PartialEq, Message)]
struct SettingsRecord {
    #[prost(uint64, tag = "1")]
    revision: u64,
    /// Absent while authentication is not enabled.
    #[prost(bytes = "bytes", optional, tag = "2")]
    token_key: Option<Bytes>,
    #[prost(uint64, tag = "3")]
    enabled_at: u64,
    /// Since level 11.
    #[prost(bool, tag = "4")]
    is_redis_guarded: bool,
    /// Since level 11.
    #[prost(bool, tag = "5")]
    redis_ignores_roles: bool,
    /// Since level 18.
    #[prost(uint64, tag = "6")]
    bootstrap_index: u64,
    /// Since level 18.
    #[prost(fixed64, repeated, tag = "7")]
    redis_revoked: Vec<u64>,
    /// Since level 21.
    #[prost(uint32, tag = "8")]
    kept_behaviours: u32,
    /// Since level 21.
    #[prost(message, repeated, tag = "17")]
    authorizers: Vec<Authorizer>,
    /// Since level 21.
    #[prost(bool, tag = "18")]
    has_rotated_key: bool,
    /// Since level 21.
    #[prost(bool, tag = "19")]
    is_key_archived: bool,
}

#[derive(Clone, PartialEq, Message)]
struct UserRecord {
    /// Absent for one without a password.
    #[prost(string, optional, tag = "1")]
    password: Option<String>,
    #[prost(uint64, tag = "2")]
    since: u64,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    /// Since level 9.
    #[prost(message, repeated, tag = "4")]
    verifiers: Vec<Verifier>,
    /// Since level 18.
    #[prost(message, optional, tag = "5")]
    grants: Option<Grants>,
    /// Since level 21.
    #[prost(message, optional, tag = "6")]
    old_password: Option<OldPassword>,
}

#[derive(Clone, PartialEq, Message)]
struct RoleRecord {
    #[prost(message, repeated, tag = "1")]
    permissions: Vec<KeyGrant>,
    /// Since level 21.
    #[prost(message, optional, tag = "2")]
    grants: Option<RoleGrants>,
}

pub(super) fn user_key(name: &str) -> Bytes {
    key(USER, name)
}

pub(super) fn role_key(name: &str) -> Bytes {
    key(ROLE, name)
}

pub(super) fn redis_user_key(name: &str) -> Bytes {
    key(REDIS_USER, name)
}

pub(super) fn redis_user_record(user: &RedisUser) -> Bytes {
    user.encode_to_vec().into()
}

pub(super) fn acl_key(acl: &Acl) -> Bytes {
    [&[ACL], &acl_record(acl)[..]].concat().into()
}

pub(super) fn acl_record(acl: &Acl) -> Bytes {
    acl.encode_to_vec().into()
}

/// The zero keeps the records in the order of their [ids](RevokedCertificate::id).
pub(super) fn revocation_key(certificate: &RevokedCertificate) -> Bytes {
    key(REVOCATION, &format!("{}\0{}", certificate.serial, certificate.issuer))
}

pub(super) fn quota_key(key: &QuotaKey) -> Bytes {
    [&[QUOTA], &key.encode_to_vec()[..]].concat().into()
}

pub(super) fn policy_key(id: &str) -> Bytes {
    key(POLICY, id)
}

pub(super) fn token_key(accessor: &str) -> Bytes {
    key(TOKEN, accessor)
}

fn key(family: u8, name: &str) -> Bytes {
    [&[family], name.as_bytes()].concat().into()
}

pub(super) fn settings_record(
    AuthTable { settings, redis, policies, kept, authorizers, .. }: &AuthTable,
    token_key: Option<&TokenKey>,
) -> Bytes {
    let record = SettingsRecord {
        revision: settings.revision,
        token_key: token_key.map(|it| it.0.clone()),
        enabled_at: settings.enabled.as_ref().map_or(0, |(_, since)| *since),
        has_rotated_key: settings.has_rotated_key,
        is_key_archived: settings.is_key_archived,
        is_redis_guarded: redis.is_guarded,
        redis_ignores_roles: redis.ignores_roles,
        redis_revoked: redis.revoked.clone(),
        bootstrap_index: policies.bootstrap_index,
        kept_behaviours: kept.0,
        authorizers: authorizers.clone(),
    };
    record.encode_to_vec().into()
}

pub(super) fn user_record(user: &User) -> Bytes {
    let record = UserRecord {
        password: user.password.as_ref().map(|PasswordHash(hash)| hash.clone()),
        verifiers: user.verifiers.clone(),
        since: user.since,
        grants: user.grants.as_deref().cloned(),
        old_password: user.old_password.as_deref().cloned(),
        roles: user.roles.iter().cloned().collect(),
    };
    record.encode_to_vec().into()
}

/// Whether a key of the map is of one of these records.
pub(in crate::store) fn holds(raw: &[u8]) -> bool {
    raw == SETTINGS_KEY
        || raw.first() == Some(&REVOCATION)
        || matches!(raw.first(), Some(&(ACL | ROLE | USER | REDIS_USER | QUOTA | POLICY | TOKEN)))
}

pub(super) fn role_record(role: &Role) -> Bytes {
    let permissions = role.permissions.iter().map(KeyGrant::new).collect();
    let grants = (!role.grants.is_empty()).then(|| role.grants.clone());
    RoleRecord { permissions, grants }.encode_to_vec().into()
}

/// All users and roles in a map.
pub(super) fn read(map: Map<'_>) -> Result<AuthTable, EngineError> {
    let mut table = AuthTable::default();
    let mut policies = PolicyChange::default();
    if let Some(record) = map.get(SETTINGS_KEY)? {
        let record: SettingsRecord = decode("the record about authentication", record)?;
        let enabled = record.token_key.map(|key| (TokenKey(key), record.enabled_at));
        let SettingsRecord { revision, has_rotated_key, is_key_archived, .. } = record;
        table.settings = Settings { revision, enabled, has_rotated_key, is_key_archived };
        table.redis.is_guarded = record.is_redis_guarded;
        table.redis.ignores_roles = record.redis_ignores_roles;
        table.redis.revoked = record.redis_revoked;
        table.kept = Behaviours(record.kept_behaviours);
        table.authorizers = record.authorizers;
        policies.bootstrap_index = Some(record.bootstrap_index);
    }
    table.redis.users = family(map, REDIS_USER, Arc::<RedisUser>::new)?.into_iter().collect();
    table.redis_bytes = table.redis.users.values().map(|user| user.bytes()).sum();
    let users = family(map, USER, |record: UserRecord| User {
        password: record.password.map(PasswordHash),
        verifiers: record.verifiers,
        since: record.since,
        roles: record.roles.into_iter().collect(),
        grants: record.grants.map(Arc::new),
        old_password: record.old_password.map(Arc::new),
    })?;
    for (name, user) in users {
        table.set_user(&name, Some(user));
    }
    let roles = family(map, ROLE, |record: RoleRecord| {
        let permissions = record.permissions.iter().map(KeyGrant::permission).collect();
        Role::new(permissions, record.grants.unwrap_or_default())
    })?;
    for (name, role) in roles {
        table.set_role(&name, Some(role));
    }
    for pair in map.scan(bounds(REVOCATION)) {
        Arc::make_mut(&mut table.revoked).push(decode("the record of a certificate", pair?.1)?);
    }
    let mut acls = Vec::new();
    for pair in map.scan(bounds(ACL)) {
        acls.push(decode("the record of an ACL", pair?.1)?);
    }
    table.acls.set(&acls, true);
    for pair in map.scan(bounds(QUOTA)) {
        let Quota { key, per_second } = decode("the record of a quota", pair?.1)?;
        Arc::make_mut(&mut table.quotas).insert(key, per_second);
    }
    for pair in map.scan(bounds(POLICY)) {
        policies.set_policies.push(decode("the record of a policy", pair?.1)?);
    }
    for pair in map.scan(bounds(TOKEN)) {
        policies.set_tokens.push(decode("the record of a token", pair?.1)?);
    }
    Arc::make_mut(&mut table.policies).apply(&policies);
    Ok(table)
}

/// The records of a family by name.
fn family<R: Message + Default, T>(
    map: Map<'_>,
    family: u8,
    make: impl Fn(R) -> T,
) -> Result<Vec<(String, T)>, EngineError> {
    let mut found = Vec::new();
    for pair in map.scan(bounds(family)) {
        let (raw, record) = pair?;
        let what = format!("the record {raw:?} of a user or a role");
        let name = String::from_utf8(raw[1..].to_vec())
            .map_err(|error| damaged(what.clone(), error.to_string()))?;
        found.push((name, make(decode(&what, record)?)));
    }
    Ok(found)
}

fn bounds(family: u8) -> Bounds {
    let bound = |byte| Bytes::copy_from_slice(&[byte]);
    (Bound::Included(bound(family)), Bound::Excluded(bound(family + 1)))
}

fn decode<R: Message + Default>(what: &str, record: Bytes) -> Result<R, EngineError> {
    R::decode(record).map_err(|error| damaged(what, error.to_string()))
}
