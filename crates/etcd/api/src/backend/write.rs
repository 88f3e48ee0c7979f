//! Writes a backup as etcd's file, in steps.
//!
//! The first page contains the length of the file, so the writer reads all changes twice: once to count them, and once to write
//! them.

use prost::Message;
use quorate_bolt::{Extent, Writer};
use quorate_core::{NodeId, StableSort};
use quorate_engine::EngineError;
use quorate_kv::auth::PasswordHash;
use quorate_kv::auth::acl;
use quorate_kv::behaviours::Behaviours;
use quorate_kv::request::{Event, Revision};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::dump::Dumped;
use quorate_kv::store::{AuthDump, UserDump};
use quorate_root::backup::Contents;

use super::records::{
    AUTH, AUTH_ENABLED, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, CONF_STATE, CONSISTENT_INDEX,
    FINISHED_COMPACTION, KEPT_BEHAVIOURS, KEY, LEASE, Lease, META, NEEDS_REVOCATIONS, OTHERS,
    POLICIES, PREFIX_COMPACTION, QUOTA, REDIS_GUARD, REDIS_REVOKED, REDIS_USER, REVISION_BYTES,
    REVOKED_CERTIFICATE, Role, SCHEDULED_COMPACTION, TERM, TOMBSTONE_BYTES, User, revision_key,
};
use crate::auth::permission_to_wire;
use crate::convert;
use crate::proto::authpb::UserAddOptions;
use crate::proto::mvccpb::KeyValue;

/// The number of records that one step reads, which takes a few milliseconds.
const RECORDS_PER_STEP: usize = 10_000;
/// About how many bytes one step writes.
const BYTES_PER_STEP: usize = 256 << 10;

/// A file that is being written.
pub(crate) struct BackendWriter {
    contents: Box<dyn Contents>,
    member: NodeId,
    has_redis_users: bool,
    stage: Stage,
    /// The last revision, and the number of its changes that are written.
    revision: (Revision, u64),
}

enum Stage {
    /// Counts the size of the bucket `key`.
    Counting(Extent),
    Keys(Writer),
    End(Writer),
    Over,
}

/// The result of a step.
pub(crate) enum Written {
    /// A part of the file.
    Some {
        /// The next bytes; empty while the writer still counts.
        bytes: Vec<u8>,
        /// The length of the whole file, once it is known.
        file_bytes: Option<u64>,
    },
    /// The file is complete.
    All,
}

/// The keys and values of a small bucket.
type Bucket = Vec<(Vec<u8>, Vec<u8>)>;

impl BackendWriter {
    /// Begins a file with the contents of a member's store.
    pub(crate) fn new(contents: Box<dyn Contents>, member: NodeId, has_redis_users: bool) -> Self {
        let stage = Stage::Counting(Extent::default());
        BackendWriter { contents, member, has_redis_users, stage, revision: (Revision(0), 0) }
    }

    /// Writes the next part.
    ///
    /// # Errors
    /// If the engine cannot read the store.
    pub(crate) fn step(&mut self) -> Result<Written, EngineError> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Counting(mut extent) => {
                let mut count = |event: &Event| {
                    let key = if event.is_deletion { TOMBSTONE_BYTES } else { REVISION_BYTES };
                    extent.add(key, record(event).encoded_len());
                };
                let has_more = self.contents.survey(RECORDS_PER_STEP, &mut count)?;
                self.stage = match has_more {
                    true => Stage::Counting(extent),
                    false => Stage::Keys(self.begin(extent)?),
                };
                Ok(Written::Some { bytes: Vec::new(), file_bytes: None })
            }
            Stage::Keys(mut writer) => {
                let is_last = self.write_keys(&mut writer)?;
                let written = written(&mut writer);
                if is_last {
                    writer.end_bucket(KEY);
                }
                self.stage = if is_last { Stage::End(writer) } else { Stage::Keys(writer) };
                Ok(written)
            }
            Stage::End(mut writer) => {
                let is_over = writer.finish().map_err(|error| EngineError::Corrupt {
                    what: "the store".into(),
                    why: format!("it was read twice and differed: {error}"),
                })?;
                let written = written(&mut writer);
                if !is_over {
                    self.stage = Stage::End(writer);
                }
                Ok(written)
            }
            Stage::Over => Ok(Written::All),
        }
    }

    /// Begins the file, and writes all buckets except `key`.
    fn begin(&self, keys: Extent) -> Result<Writer, EngineError> {
        let AuthDump {
            revision,
            enabled,
            users,
            roles,
            acls,
            redis,
            quotas,
            policies,
            kept,
            revoked,
        } = self.contents.auth();
        let leases = self.contents.leases()?.into_iter().map(|(id, ttl_seconds)| {
            let lease = Lease { id: id.0, ttl_seconds };
            (id.0.to_be_bytes().to_vec(), lease.encode_to_vec())
        });
        let mut leases: Bucket = leases.collect();
        // As bytes, ids below zero come last.
        leases.stable_sort();
        let roles = roles.into_iter().map(|(name, permissions, grants)| {
            let permissions = permissions.into_iter().map(permission_to_wire).collect();
            let grants = Some(grants).filter(|it| !it.is_empty());
            let role = Role { name: name.clone().into(), permissions, grants };
            (name.into_bytes(), role.encode_to_vec())
        });
        let mut auth = vec![
            (AUTH_ENABLED.to_vec(), vec![u8::from(enabled.is_some())]),
            (AUTH_REVISION.to_vec(), revision.to_be_bytes().to_vec()),
        ];
        let acl_key = |number: u32| [acl::BACKUP_PREFIX, &number.to_be_bytes()[..]].concat();
        auth.extend((0..).zip(acls).map(|(number, acl)| (acl_key(number), acl.encode_to_vec())));
        let quota_key = |number: u32| [QUOTA, &number.to_be_bytes()[..]].concat();
        auth.extend((0..).zip(quotas).map(|(number, it)| (quota_key(number), it.encode_to_vec())));
        // No message of Protobuf begins with a zero.
        auth.extend((!revoked.is_empty()).then(|| (NEEDS_REVOCATIONS.to_vec(), vec![0])));
        let revoked_key = |number: u32| [REVOKED_CERTIFICATE, &number.to_be_bytes()[..]].concat();
        auth.extend(
            (0..).zip(revoked).map(|(number, it)| (revoked_key(number), it.encode_to_vec())),
        );
        if self.has_redis_users && !redis.users.is_empty() {
            auth.push((
                REDIS_GUARD.to_vec(),
                vec![redis.is_guarded.into(), redis.ignores_roles.into()],
            ));
            let key = |number: u32| [REDIS_USER, &number.to_be_bytes()[..]].concat();
            let users = (0..).zip(redis.users.values());
            auth.extend(users.map(|(number, user)| (key(number), user.encode_to_vec())));
        }
        if self.has_redis_users && !redis.revoked.is_empty() {
            auth.push((
                REDIS_REVOKED.to_vec(),
                redis.revoked.iter().flat_map(|it| it.to_be_bytes()).collect(),
            ));
        }
        if policies.encoded_len() > 0 {
            auth.push((POLICIES.to_vec(), policies.encode_to_vec()));
        }
        if kept != Behaviours::NONE {
            auth.push((KEPT_BEHAVIOURS.to_vec(), kept.0.to_be_bytes().to_vec()));
        }
        // A bucket is a search tree, so the writer needs its keys in order.
        auth.stable_sort();
        let mut buckets: Vec<(&[u8], Bucket)> = vec![
            (AUTH, auth),
            (AUTH_ROLES, roles.collect()),
            (AUTH_USERS, users.into_iter().map(user).collect()),
            (LEASE, leases),
            (META, self.meta()),
        ];
        buckets.extend(OTHERS.map(|name| (name, Bucket::new())));
        let extents = buckets.iter().map(|(_, bucket)| {
            bucket.iter().map(|(key, value)| (key.len(), value.len())).collect()
        });
        let extents: Vec<Extent> = extents.chain([keys]).collect();
        let mut writer = Writer::new(&extents);
        for (name, bucket) in buckets {
            for (key, value) in bucket {
                writer.add(&key, &value);
            }
            writer.end_bucket(name);
        }
        Ok(writer)
    }

    /// The bucket `meta`. A restore overwrites the progress of the log, but without it etcd 3.6 takes the file for one from
    /// before 3.5.
    fn meta(&self) -> Bucket {
        let first = 1_u64.to_be_bytes().to_vec();
        let members = format!(r#"{{"voters":[{}],"auto_leave":false}}"#, self.member.0);
        let mut meta = vec![
            (CONF_STATE.to_vec(), members.into_bytes()),
            (CONSISTENT_INDEX.to_vec(), first.clone()),
        ];
        let compacted = self.contents.compact_revision();
        if compacted.0 > 0 {
            let revision = revision_key(compacted, 0, false);
            meta.push((FINISHED_COMPACTION.to_vec(), revision.clone()));
            meta.push((SCHEDULED_COMPACTION.to_vec(), revision));
        }
        let of_prefix = self.contents.prefix_compaction();
        if of_prefix > PrefixCompaction::NONE {
            meta.push((PREFIX_COMPACTION.to_vec(), revision_key(of_prefix.0, 0, false)));
        }
        meta.push((TERM.to_vec(), first));
        meta.sort_unstable();
        meta
    }

    /// Writes the next changes. Returns whether they are the last.
    fn write_keys(&mut self, writer: &mut Writer) -> Result<bool, EngineError> {
        while writer.ready_bytes() < BYTES_PER_STEP {
            match self.contents.next(RECORDS_PER_STEP)? {
                Dumped::Change(event) => {
                    let revision = event.kv.mod_revision;
                    let (last, changes) = self.revision;
                    let sub = if revision == last { changes } else { 0 };
                    self.revision = (revision, sub + 1);
                    let key = revision_key(revision, sub, event.is_deletion);
                    writer.add(&key, &record(&event).encode_to_vec());
                }
                Dumped::Nothing => return Ok(false),
                Dumped::All => return Ok(true),
            }
        }
        Ok(false)
    }
}

fn written(writer: &mut Writer) -> Written {
    Written::Some { bytes: writer.take(), file_bytes: Some(writer.file_bytes()) }
}

/// The value that etcd stores for a change. For a deletion it has only the key.
fn record(event: &Event) -> KeyValue {
    // The buffers are shared, not copied.
    let kv = event.kv.clone();
    if event.is_deletion {
        return KeyValue { key: kv.key, ..Default::default() };
    }
    convert::key_value(kv)
}

fn user(user: UserDump) -> (Vec<u8>, Vec<u8>) {
    let UserDump { name, password, verifiers, roles, grants, old_password } = user;
    let options = UserAddOptions { no_password: password.is_none() };
    let password = password.map_or(Vec::new(), |PasswordHash(hash)| hash.into_bytes());
    let record = User {
        name: name.clone().into(),
        password: password.into(),
        roles,
        options: Some(options),
        verifiers,
        grants,
        old_password,
    };
    (name.into_bytes(), record.encode_to_vec())
}
