//! Reads etcd's file, for a store to load.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use prost::Message;
use quorate_bolt::{Bolt, BoltError, Bucket, Entry, ReadAt};
use quorate_kv::auth::acl;
use quorate_kv::auth::redis::RedisUser;
use quorate_kv::auth::{PasswordHash, TokenKey};
use quorate_kv::request::{Event, KeyValue, LeaseId, Revision};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::{AuthDump, UserDump};
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::records::{
    AUTH, AUTH_ENABLED, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, FINISHED_COMPACTION,
    KEPT_BEHAVIOURS, KEY, LEASE, Lease, META, NEEDS_REVOCATIONS, POLICIES, PREFIX_COMPACTION,
    QUOTA, REDIS_GUARD, REDIS_REVOKED, REDIS_USER, REVOKED_CERTIFICATE, Role, SCHEDULED_COMPACTION,
    User, parse_revision,
};
use crate::auth::permission;
use crate::proto::mvccpb;

/// Why a file could not be read.
#[derive(Debug, Error)]
pub enum BackendError {
    /// The database could not be read.
    #[error(transparent)]
    Bolt(#[from] BoltError),
    /// The database is another program's.
    #[error("it is a bbolt database, but not etcd's: it has no bucket `key`")]
    NotEtcd,
    /// A record is not as etcd writes it.
    #[error("the bucket `{bucket}` has a record that etcd does not write: {why}")]
    Record {
        /// Its bucket.
        bucket: String,
        /// What is wrong.
        why: &'static str,
    },
}

/// The data file of an etcd. It is not generic, so its loops are compiled here, with optimisation.
pub struct Backend<'a> {
    bolt: Bolt<&'a dyn ReadAt>,
    keys: Bucket,
    /// The last compaction that etcd finished, and the last one that it began; -1 if there is none.
    finished: Revision,
    scheduled: Revision,
    prefix_compaction: PrefixCompaction,
}

/// A summary of a file's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The hash that `etcdutl snapshot status` prints.
    pub hash: u32,
    /// The revision of the store.
    pub revision: Revision,
    /// The oldest revision that can be read; -1 before the first compaction.
    pub compact_revision: Revision,
    /// The number of keys that hold a value.
    pub live_keys: u64,
    /// The size of the keys and values of all versions.
    pub bytes: u64,
}

/// Counts the keys that hold a value.
#[derive(Default)]
struct LiveKeys {
    counted: i64,
    /// The hashes of the live keys up to a compaction that was not finished. Old versions there may be removed or not, so each
    /// change has to be followed.
    old: HashSet<u64>,
}

impl<'a> Backend<'a> {
    /// Opens the file in the first `bytes` bytes of a source.
    ///
    /// # Errors
    /// If it is not etcd's, or cannot be read.
    pub fn open(source: &'a dyn ReadAt, bytes: u64) -> Result<Self, BackendError> {
        let bolt = Bolt::open(source, bytes)?;
        let keys = bolt.bucket(KEY)?.ok_or(BackendError::NotEtcd)?;
        let none = Revision(-1);
        let mut prefix_compaction = PrefixCompaction::NONE;
        let backend = Backend { bolt, keys, finished: none, scheduled: none, prefix_compaction };
        let (mut finished, mut scheduled) = (none, none);
        for entry in backend.entries(META)? {
            let Entry { key, value, .. } = entry?;
            let compaction = match &key[..] {
                FINISHED_COMPACTION => &mut finished,
                SCHEDULED_COMPACTION => &mut scheduled,
                PREFIX_COMPACTION => &mut prefix_compaction.0,
                _ => continue,
            };
            let revision = parse_revision(&value);
            *compaction = revision.ok_or(damaged(META, "a compaction has no revision"))?.0;
        }
        Ok(Backend { finished, scheduled, prefix_compaction, ..backend })
    }

    /// The oldest revision that can be read; -1 before the first compaction. An unfinished compaction counts, since etcd
    /// finishes it before it serves.
    pub fn compact_revision(&self) -> Revision {
        self.finished.max(self.scheduled)
    }

    /// The last compaction of the reserved prefix.
    pub fn prefix_compaction(&self) -> PrefixCompaction {
        self.prefix_compaction
    }

    /// All changes in the order of their revisions, including those that an unfinished compaction has not removed yet.
    pub fn changes(&self) -> Box<dyn Iterator<Item = Result<Event, BackendError>> + '_> {
        Box::new(self.bolt.entries(&self.keys).map(|entry| change(&entry?)))
    }

    /// Each lease with its time to live in seconds.
    ///
    /// # Errors
    /// If a record is damaged.
    pub fn leases(&self) -> Result<Vec<(LeaseId, i64)>, BackendError> {
        let lease = |entry: Result<Entry, BoltError>| {
            let Lease { id, ttl_seconds } = decode(LEASE, entry?.value)?;
            Ok((LeaseId(id), ttl_seconds))
        };
        self.entries(LEASE)?.map(lease).collect()
    }

    /// The users and roles of a new cluster that is restored from this file.
    ///
    /// # Errors
    /// If a record is damaged.
    pub fn auth(&self, cluster_id: u64) -> Result<AuthDump, BackendError> {
        let mut dump = self.users_and_roles()?;
        if dump.enabled.is_some() {
            dump.enabled = Some(self.token_key(cluster_id)?);
        }
        Ok(dump)
    }

    /// The source of the [provisional key](quorate_access::token_key), which all nodes of the new cluster compute from the file.
    /// Only a reader of the file can compute it. The digest at the end of a snapshot is no secret: tools print it.
    fn token_key(&self, cluster_id: u64) -> Result<TokenKey, BoltError> {
        let mut digest = Sha256::new();
        digest.update(b"quorate restored tokens");
        digest.update(cluster_id.to_be_bytes());
        let (source, bytes) = self.bolt.source();
        let mut buffer = vec![0; 1 << 16];
        let mut at = 0;
        while at < bytes {
            let piece = &mut buffer[..(bytes - at).min(1 << 16) as usize];
            source.read_at(piece, at)?;
            digest.update(&piece);
            at += piece.len() as u64;
        }
        Ok(TokenKey(Bytes::copy_from_slice(&digest.finalize())))
    }

    /// The same as [`Backend::auth`], without the key that signs tokens.
    fn users_and_roles(&self) -> Result<AuthDump, BackendError> {
        let mut dump = AuthDump::default();
        for entry in self.entries(AUTH)? {
            let Entry { key, value, .. } = entry?;
            match &key[..] {
                AUTH_ENABLED if value[..] == [1] => dump.enabled = Some(TokenKey(Bytes::new())),
                AUTH_REVISION => {
                    let revision = value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
                    dump.revision = revision.ok_or(damaged(AUTH, "a revision is cut short"))?;
                }
                KEPT_BEHAVIOURS => {
                    let bits = value.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
                    dump.kept.0 = bits.ok_or(damaged(AUTH, "the kept behaviours are cut short"))?;
                }
                NEEDS_REVOCATIONS => {}
                POLICIES => dump.policies = decode(AUTH, value)?,
                REDIS_REVOKED => {
                    dump.redis.revoked =
                        value.as_chunks::<8>().0.iter().map(|it| u64::from_be_bytes(*it)).collect();
                }
                REDIS_GUARD => {
                    let [is_guarded, ignores_roles] = value[..] else {
                        return Err(damaged(AUTH, "the state of the Redis users is cut short"));
                    };
                    dump.redis.is_guarded = is_guarded != 0;
                    dump.redis.ignores_roles = ignores_roles != 0;
                }
                _ if key.starts_with(REDIS_USER) => {
                    let user: RedisUser = decode(AUTH, value)?;
                    dump.redis.users.insert(user.name.clone(), user.into());
                }
                _ if key.starts_with(REVOKED_CERTIFICATE) => {
                    dump.revoked.push(decode(AUTH, value)?)
                }
                _ if key.starts_with(QUOTA) => dump.quotas.push(decode(AUTH, value)?),
                _ if key.starts_with(acl::BACKUP_PREFIX) => dump.acls.push(decode(AUTH, value)?),
                _ => {}
            }
        }
        for entry in self.entries(AUTH_USERS)? {
            let User { name, password, roles, options, verifiers, grants, old_password } =
                decode(AUTH_USERS, entry?.value)?;
            let has_password = !options.is_some_and(|options| options.no_password);
            let password = text(AUTH_USERS, &password)?;
            let password = Some(PasswordHash(password)).filter(|_| has_password);
            dump.users.push(UserDump {
                name: text(AUTH_USERS, &name)?,
                password,
                verifiers,
                roles,
                grants,
                old_password,
            });
        }
        for entry in self.entries(AUTH_ROLES)? {
            let Role { name, permissions, grants } = decode(AUTH_ROLES, entry?.value)?;
            let permissions = permissions.into_iter().map(permission).collect::<Result<_, _>>();
            let permissions =
                permissions.map_err(|_| damaged(AUTH_ROLES, "a permission is for nothing"))?;
            dump.roles.push((text(AUTH_ROLES, &name)?, permissions, grants.unwrap_or_default()));
        }
        Ok(dump)
    }

    /// Reads and checks the whole file. If there is no error, the file can be restored.
    ///
    /// # Errors
    /// If any part is damaged.
    pub fn summarize(&self) -> Result<Summary, BackendError> {
        self.leases()?;
        self.users_and_roles()?;
        let compact_revision = self.compact_revision();
        let revision = self.prefix_compaction.of_all_keys(compact_revision).max(Revision(1));
        let mut summary = Summary { hash: 0, revision, compact_revision, live_keys: 0, bytes: 0 };
        let mut live = LiveKeys::default();
        for bucket in self.bolt.buckets() {
            let Entry { key: name, bucket, .. } = bucket?;
            summary.hash = crc32c::crc32c_append(summary.hash, &name);
            let Some(bucket) = bucket else { continue };
            for entry in self.bolt.entries(&bucket) {
                let entry = entry?;
                summary.hash = crc32c::crc32c_append(summary.hash, &entry.key);
                summary.hash = crc32c::crc32c_append(summary.hash, &entry.value);
                if name[..] == *KEY {
                    let event = change(&entry)?;
                    summary.revision = summary.revision.max(event.kv.mod_revision);
                    summary.bytes += if event.is_deletion { 0 } else { event.bytes() as u64 };
                    self.count(&event, &mut live);
                }
            }
        }
        let live_keys = live.counted + live.old.len() as i64;
        summary.live_keys = u64::try_from(live_keys).unwrap_or(0);
        Ok(summary)
    }

    /// Counts the next change.
    fn count(&self, event: &Event, live: &mut LiveKeys) {
        let Event { is_deletion, kv, .. } = event;
        let is_compacted =
            kv.mod_revision <= self.prefix_compaction.of_key(&kv.key, self.compact_revision());
        if is_compacted && self.finished < self.scheduled {
            let mut hasher = DefaultHasher::new();
            kv.key.hash(&mut hasher);
            let key = hasher.finish();
            if *is_deletion {
                live.old.remove(&key)
            } else {
                live.old.insert(key)
            };
        } else if *is_deletion {
            live.counted -= i64::from(!is_compacted);
        } else if is_compacted || kv.version == 1 {
            live.counted += 1;
        }
    }

    /// The entries of a bucket; none if there is no such bucket.
    fn entries(
        &self,
        name: &[u8],
    ) -> Result<impl Iterator<Item = Result<Entry, BoltError>> + use<'_, 'a>, BackendError> {
        let bucket = self.bolt.bucket(name)?;
        Ok(bucket.map(|bucket| self.bolt.entries(&bucket)).into_iter().flatten())
    }
}

fn change(entry: &Entry) -> Result<Event, BackendError> {
    let revision = parse_revision(&entry.key);
    let (revision, is_deletion) = revision.ok_or(damaged(KEY, "its key is no revision"))?;
    let kv: mvccpb::KeyValue = decode(KEY, entry.value.clone())?;
    if kv.key.is_empty() {
        return Err(damaged(KEY, "a key is empty"));
    }
    let has_its_revision = kv.mod_revision == revision.0
        && (1..=revision.0).contains(&kv.create_revision)
        && kv.version > 0;
    if !is_deletion && !has_its_revision {
        return Err(damaged(KEY, "a key has other revisions than its place"));
    }
    let kv = KeyValue {
        key: kv.key,
        create_revision: Revision(kv.create_revision),
        mod_revision: revision,
        version: kv.version,
        value: kv.value,
        lease: LeaseId(kv.lease),
    };
    Ok(Event { is_deletion, kv, prev_kv: None })
}

fn damaged(bucket: &[u8], why: &'static str) -> BackendError {
    BackendError::Record { bucket: String::from_utf8_lossy(bucket).into_owned(), why }
}

fn decode<M: Message + Default>(bucket: &[u8], record: Bytes) -> Result<M, BackendError> {
    M::decode(record).map_err(|_| damaged(bucket, "it cannot be decoded"))
}

fn text(bucket: &[u8], name: &Bytes) -> Result<String, BackendError> {
    String::from_utf8(name.to_vec()).map_err(|_| damaged(bucket, "a name is no text"))
}
