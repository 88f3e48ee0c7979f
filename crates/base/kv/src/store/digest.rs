//! A digest of everything that can be read from a store, to compare replicas.
//!
//! A digest begins at the oldest revision at which all keys can be read, the reserved keys too. So that one revision says
//! whether two digests can be compared.

use bytes::Bytes;
use prost::Message;
use quorate_engine::{AnyView, Engine, EngineError};

use super::layout::{all_keys, history_bounds, history_prefix, split_history};
use super::map::Map;
use super::range_tombstones::RangeTombstone;
use super::version::Version;
use super::{AuthDump, AuthTable, Store};
use crate::error::Error;
use crate::request::{Event, RangeEnd, Revision};

impl Store {
    /// A hash of everything that can still be read, at every revision. Stores that were given the same commands have
    /// the same digest on every machine, however much garbage each has collected. It is no defence against someone who
    /// looks for two stores with one digest. It takes time in proportion to the store.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn digest(&self) -> Result<u64, EngineError> {
        let compacted = self.prefix_compaction().of_all_keys(self.meta.compacted);
        digest(self.map(), compacted, self.meta.revision)
    }

    /// Prepares a digest, to be computed elsewhere, of what can be read up to a revision; all, if none is given. What was
    /// applied and not committed is committed. Stores that have come further have the same, unless they were compacted.
    ///
    /// # Errors
    /// `Compacted` and `FutureRevision`, as etcd.
    pub fn prepare_digest(&mut self, upto: Option<Revision>) -> Result<PreparedDigest, Error> {
        let now = self.meta.revision;
        let compacted = self.prefix_compaction().of_all_keys(self.meta.compacted);
        let upto = upto.unwrap_or(now);
        if upto < compacted {
            return Err(Error::Compacted);
        }
        if upto > now {
            return Err(Error::FutureRevision);
        }
        self.commit();
        let range_tombstones = self.range_tombstones.clone();
        Ok(PreparedDigest { view: self.engine.view(), range_tombstones, compacted, upto })
    }

    /// Prepares a digest of the revision, the directory, the leases and the users. It leaves out the key that signs tokens,
    /// which no copy of the store needs to have.
    pub fn prepare_records_digest(
        &mut self,
    ) -> impl FnOnce() -> Result<u64, EngineError> + Send + use<> {
        let (dump, directory, auth) = (self.dump(), self.directory(), self.auth().clone());
        move || {
            let mut digest = Digest::new();
            digest.add(dump.revision.0);
            digest.add_bytes(&directory);
            for (lease, ttl_seconds) in dump.leases()? {
                digest.add(lease.0);
                digest.add(ttl_seconds);
            }
            digest.add(auth.is_enabled().into());
            digest.add_word(hash_of_access(&auth));
            add_users(&dump.auth(), &mut digest);
            Ok(digest.finish())
        }
    }
}

/// A digest that is ready to be computed.
#[derive(Clone, Debug)]
pub struct PreparedDigest {
    view: AnyView,
    range_tombstones: Vec<RangeTombstone>,
    /// The oldest revision that is looked at.
    pub compacted: Revision,
    /// The newest.
    pub upto: Revision,
}

impl PreparedDigest {
    /// Computes it, as [`Store::digest`].
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn compute(&self) -> Result<u64, EngineError> {
        let map = Map::new(&self.view).hidden_by(&self.range_tombstones);
        digest(map, self.compacted, self.upto)
    }
}

/// A hash of the revisions that a digest is of.
pub fn hash_of_revisions(compacted: Revision, upto: Revision) -> u64 {
    let mut digest = Digest::new();
    digest.add(upto.0);
    digest.add(compacted.0);
    digest.finish()
}

/// A hash of one change. The digest of a keyspace with shards is the sum of these, and of [`hash_of_revisions`].
pub fn hash_of_event(event: &Event) -> u64 {
    let (mut digest, kv) = (Digest::new(), &event.kv);
    digest.add_bytes(&kv.key);
    digest.add_bytes(&kv.value);
    for number in [kv.mod_revision.0, kv.create_revision.0, kv.version, kv.lease.0] {
        digest.add(number);
    }
    digest.finish()
}

/// A hash of all quotas, grants, old passwords, revoked certificates, policies and tokens. They have no history, so only stores
/// with one version of the users can be compared. Absent records add nothing, so earlier versions compute the same hash.
pub fn hash_of_access(users: &AuthTable) -> u64 {
    let mut digest = Digest::new();
    for (key, per_second) in users.quotas().iter() {
        digest.add_bytes(&key.encode_to_vec());
        digest.add_word(*per_second);
    }
    for (name, grants) in users.user_names().filter_map(|name| Some((name, users.grants(name)?))) {
        digest.add_bytes(name.as_bytes());
        digest.add_bytes(&grants.encode_to_vec());
    }
    users.revoked_certificates().iter().for_each(|it| digest.add_bytes(&it.encode_to_vec()));
    for (name, role) in users.roles().filter(|(_, role)| !role.grants.is_empty()) {
        digest.add_bytes(name.as_bytes());
        digest.add_bytes(&role.grants.encode_to_vec());
    }
    for (old, _) in users.user_names().filter_map(|name| users.old_password(name)) {
        digest.add_bytes(&old.encode_to_vec());
    }
    let policies = users.policies().dump().encode_to_vec();
    if !policies.is_empty() {
        digest.add_bytes(&policies);
    }
    digest.finish()
}

fn add_users(auth: &AuthDump, digest: &mut Digest) {
    for user in &auth.users {
        digest.add_bytes(user.name.as_bytes());
        digest.add_bytes(user.password.as_ref().map_or("", |it| &it.0).as_bytes());
        user.verifiers.iter().for_each(|it| digest.add_bytes(&it.encode_to_vec()));
        user.roles.iter().for_each(|it| digest.add_bytes(it.as_bytes()));
    }
    for (name, permissions, _) in &auth.roles {
        digest.add_bytes(name.as_bytes());
        for permission in permissions {
            digest.add(permission.access as i64);
            digest.add_bytes(&permission.range.start);
            match &permission.range.end {
                RangeEnd::Single => digest.add(-1),
                RangeEnd::Before(end) => digest.add_bytes(end),
                RangeEnd::Unbounded => digest.add(-2),
            }
        }
    }
    auth.acls.iter().for_each(|it| digest.add_bytes(&it.encode_to_vec()));
    auth.redis.users.values().for_each(|it| digest.add_bytes(&it.encode_to_vec()));
}

fn digest(map: Map<'_>, compacted: Revision, upto: Revision) -> Result<u64, EngineError> {
    let mut digest = Digest::new();
    digest.add(upto.0);
    digest.add(compacted.0);
    let older = history_bounds(&all_keys()).map(|bounds| map.scan(bounds));
    let mut older = older.into_iter().flatten().peekable();
    let mut key = KeyDigest::new(compacted, upto);
    let mut prefix = Vec::new();
    for found in map.newest_in(&all_keys()) {
        let (name, Some(record)) = found? else { continue };
        history_prefix(&name, &mut prefix);
        // Keys that are there no more come before this one; its own older versions come after its newest.
        while let Some((raw, record)) =
            older.next_if(|pair| is_under(pair, |of| of < &prefix[..])).transpose()?
        {
            key.add(split_history(&raw)?.0, &record, &mut digest)?;
        }
        if let Some(ended) = map.ended_by(&name, &record)? {
            // The tombstone that is yet to be written.
            let version = Version::decode(record.clone())?;
            key.add_version(&prefix, &version.ended_at(ended.place), &mut digest);
        }
        key.add(&prefix, &record, &mut digest)?;
        while let Some((raw, record)) =
            older.next_if(|pair| is_under(pair, |of| of == &prefix[..])).transpose()?
        {
            key.add(split_history(&raw)?.0, &record, &mut digest)?;
        }
    }
    for found in older {
        let (raw, record) = found?;
        key.add(split_history(&raw)?.0, &record, &mut digest)?;
    }
    Ok(digest.finish())
}

/// Whether the prefix of a pair of the history is as asked. A pair that could not be read is taken, to be told of.
fn is_under(
    pair: &Result<(Bytes, Bytes), EngineError>,
    is_as_asked: impl FnOnce(&[u8]) -> bool,
) -> bool {
    match pair {
        Ok((raw, _)) => split_history(raw).map_or(true, |(prefix, _)| is_as_asked(prefix)),
        Err(_) => true,
    }
}

/// The part of a digest that is about one key after the other: its versions, newest first.
struct KeyDigest {
    compacted: Revision,
    upto: Revision,
    prefix: Vec<u8>,
    /// Compaction keeps no version that is older than the one before.
    is_over: bool,
}

impl KeyDigest {
    fn new(compacted: Revision, upto: Revision) -> Self {
        KeyDigest { compacted, upto, prefix: Vec::new(), is_over: false }
    }

    fn add(
        &mut self,
        prefix: &[u8],
        record: &Bytes,
        digest: &mut Digest,
    ) -> Result<(), EngineError> {
        if !self.is_over || self.prefix != prefix {
            self.add_version(prefix, &Version::decode(record.clone())?, digest);
        }
        Ok(())
    }

    fn add_version(&mut self, prefix: &[u8], version: &Version, digest: &mut Digest) {
        if self.prefix != prefix {
            self.prefix.clear();
            self.prefix.extend_from_slice(prefix);
            self.is_over = false;
        }
        if self.is_over || version.place.revision > self.upto {
            return;
        }
        self.is_over = version.place.revision <= self.compacted;
        if self.is_over && !version.is_live() {
            return;
        }
        digest.add_bytes(prefix);
        digest.add(version.place.revision.0);
        digest.add(version.is_live().into());
        if let Some(value) = &version.value {
            digest.add(version.create_revision.0);
            digest.add(version.version);
            digest.add(version.lease.0);
            digest.add_bytes(value);
        }
    }
}

/// Multiply, rotate and xor, a word at a time.
struct Digest(u64);

impl Digest {
    /// 2⁶⁴ divided by the golden ratio, made odd: its bits have no pattern.
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

    fn new() -> Self {
        Self(Self::MULTIPLIER)
    }

    fn add(&mut self, number: i64) {
        self.add_word(number.cast_unsigned());
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        // The length goes first, so that no two sequences of strings run into the same words.
        self.add_word(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add_word(u64::from_le_bytes(word));
        }
    }

    fn add_word(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(Self::MULTIPLIER);
    }

    fn finish(self) -> u64 {
        // The low bits of a product depend on few bits of its factors; the high ones depend on all.
        self.0 ^ (self.0 >> 32)
    }
}
