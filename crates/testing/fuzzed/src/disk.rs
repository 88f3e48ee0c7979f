//! Data from disks, and files from elsewhere.

use std::path::Path;

use prost::Message;
use quorate_api_etcd::backend::{Backend, BackendError};
use quorate_api_etcd::proto::mvccpb::KeyValue;
use quorate_backup::Appendix;
use quorate_bolt::{Extent, Writer};
use quorate_core::{Mutants, NodeId};
use quorate_engine::AnyEngine;
use quorate_keyspaces::exports::{BackupSummary, StateInfo};
use quorate_kv::request::{Command, LeaseId, PutRequest};
use quorate_kv::store::Store;
use quorate_kv::store::load::Load;
use quorate_kv::store::snapshot::{CHUNK_HEAD_BYTES, chunk_bytes};
use quorate_node::directory::{Directory, Kind};
use quorate_node::restore::{Restore, found_cluster};
use quorate_raft::Membership;
use quorate_storage::{Log, LogId, LogOptions, MemoryVfs, Vfs, VfsFile};

const DIR: &str = "log";

fn options() -> LogOptions {
    let mut options = LogOptions::new(LogId(7));
    options.segment_bytes = 4096;
    options
}

/// The first segment of a small log, and its name.
fn segment() -> (String, Vec<u8>) {
    let vfs = MemoryVfs::new();
    let (mut log, _) = Log::open(vfs.clone(), DIR, options(), |_, _| {}).expect("it is new");
    for record in [&b"first"[..], &[7; 600], b""] {
        log.append(record).expect("there is room");
        log.sync().expect("there is room");
    }
    drop(log);
    let names = vfs.list(Path::new(DIR)).expect("it is there");
    let whole = |name: &String| {
        let file = vfs.open(&Path::new(DIR).join(name)).expect("it is there");
        let mut bytes = vec![0; file.len().expect("it is there") as usize];
        file.read_at(&mut bytes, 0).expect("it is there");
        bytes
    };
    let segments = names.into_iter().map(|name| (whole(&name), name));
    let (bytes, name) = segments.max_by_key(|(bytes, _)| bytes.len()).expect("it has one");
    (name, bytes)
}

pub(crate) fn logs() -> Vec<Vec<u8>> {
    vec![segment().1]
}

pub(crate) fn log(bytes: &[u8]) {
    let vfs = MemoryVfs::new();
    vfs.create_dir_all(Path::new(DIR)).expect("there is room");
    let file = vfs.create_new(&Path::new(DIR).join(segment().0)).expect("there is none");
    file.write_at(bytes, 0).expect("there is room");
    file.sync_data().expect("there is room");
    vfs.sync_dir(Path::new(DIR)).expect("there is room");
    drop(file);
    // It is refused, or cut at its end.
    let _ = Log::open(vfs, DIR, options(), |_, _| {});
}

pub(crate) fn backups() -> Vec<Vec<u8>> {
    let mut store = Store::open(AnyEngine::in_memory(), Mutants::NONE).expect("it is empty");
    for number in 0..40 {
        let put = PutRequest {
            key: format!("key-{}", number % 7).into(),
            value: vec![number; 50].into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        store.apply(&Command::Put(put)).expect("it is a put");
    }
    let whole = |chunk_bytes_max| {
        let mut reader = store.snapshot(chunk_bytes_max).expect("it can be read");
        let chunks = std::iter::from_fn(|| reader.read().expect("it can be read"));
        chunks.flat_map(|chunk| chunk.to_vec()).collect()
    };
    [1 << 20, 300].map(whole).into()
}

/// Takes a file of chunks in, as `quorate snapshot restore` does.
pub(crate) fn backup(mut bytes: &[u8]) {
    let mut restore = Restore::begin(AnyEngine::in_memory()).expect("it is empty");
    for number in 0.. {
        let Some(head) = bytes.first_chunk::<CHUNK_HEAD_BYTES>() else { break };
        let Ok(length) = chunk_bytes(number, head) else { return };
        let end = usize::try_from(length).unwrap_or(usize::MAX).min(bytes.len());
        let (chunk, rest) = bytes.split_at(end);
        if restore.add(chunk).is_err() || rest.len() == bytes.len() {
            return;
        }
        bytes = rest;
    }
    // An error, unless nothing is missing.
    let _ = restore.finish(Membership::of_voters([NodeId(7)]), None);
}

/// The keys and values of a bucket.
type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Files of etcd: one with a few changes of a key, and one with users as well.
pub(crate) fn backends() -> Vec<Vec<u8>> {
    let revision = |number: i64| [&number.to_be_bytes()[..], b"_\0\0\0\0\0\0\0\0"].concat();
    let version = |number: i64| {
        let (create_revision, version) = (2, number - 1);
        let (key, value) = (b"key".as_slice().into(), vec![7; 50].into());
        KeyValue { key, value, create_revision, mod_revision: number, version, lease: 9 }
    };
    let mut keys: Vec<_> =
        (2..20).map(|number| (revision(number), version(number).encode_to_vec())).collect();
    let deletion = KeyValue { key: b"key".as_slice().into(), ..KeyValue::default() };
    keys.push(([revision(20), b"t".to_vec()].concat(), deletion.encode_to_vec()));
    let pair = |key: &[u8], value: &[u8]| (key.to_vec(), value.to_vec());
    let lease = pair(&9_i64.to_be_bytes(), b"\x08\x09\x10\x3c");
    let compacted = pair(b"finishedCompactRev", &revision(5));
    let buckets = [
        (&b"key"[..], keys),
        (b"lease", vec![lease]),
        (b"meta", vec![compacted]),
        (
            b"auth",
            vec![pair(b"authEnabled", &[1]), pair(b"authRevision", &[0, 0, 0, 0, 0, 0, 0, 4])],
        ),
        (b"authRoles", vec![pair(b"r", b"\x0a\x01r\x12\x05\x08\x02\x12\x01k")]),
        (b"authUsers", vec![pair(b"u", b"\x0a\x01u\x12\x04hash\x1a\x01r")]),
    ];
    let file = |buckets: &[(&[u8], Pairs)]| {
        let lengths = |(key, value): &(Vec<u8>, Vec<u8>)| (key.len(), value.len());
        let extents = buckets.iter().map(|(_, pairs)| pairs.iter().map(lengths).collect());
        let extents: Vec<Extent> = extents.collect();
        let mut writer = Writer::new(&extents);
        for (name, pairs) in buckets {
            pairs.iter().for_each(|(key, value)| writer.add(key, value));
            writer.end_bucket(name);
        }
        while !writer.finish().expect("it is as planned") {}
        let file = writer.take();
        let bytes = &file[..];
        let backend = Backend::open(&bytes, bytes.len() as u64).expect("it is etcd's");
        assert_eq!(backend.summarize().expect("it is whole").revision.0, 20);
        file
    };
    vec![file(&buckets[..3]), file(&buckets)]
}

/// Restores a file of etcd, as `quorate snapshot restore` does.
pub(crate) fn backend(bytes: &[u8]) {
    let whole = || -> Result<_, BackendError> {
        let backend = Backend::open(&bytes, bytes.len() as u64)?;
        backend.summarize()?;
        Ok(backend)
    };
    let Ok(backend) = whole() else { return };
    let engine = AnyEngine::in_memory();
    let mut load = Load::begin(engine, backend.compact_revision()).expect("it is empty");
    load.set_prefix_compaction(backend.prefix_compaction());
    for event in backend.changes() {
        if load.add(&event.expect("it was read before")).is_err() {
            // A key is too long for the engine.
            return;
        }
    }
    for (lease, ttl_seconds) in backend.leases().expect("they were read before") {
        // An error if the lease is in the file twice.
        let _ = load.grant(lease, ttl_seconds);
    }
    let _ = load.set_auth(backend.auth(1).expect("it was read before"));
    found_cluster(load.into_store(), Membership::of_voters([NodeId(7)]), None)
        .expect("nothing is raised");
}

/// The appendix of a backup with two Redis shards.
pub(crate) fn appendices() -> Vec<Vec<u8>> {
    let directory = Directory::default().create_slots(2, 1, &Membership::of_voters([NodeId(7)]));
    let mut manifest = Vec::new();
    prost::encoding::message::encode(3, &directory, &mut manifest);
    for (shard, first_slot) in directory.shards().iter().zip([0, 8192]) {
        let kind = Kind::SLOTS.0.into();
        let mut state = StateInfo { group: shard.group().0, kind, ..StateInfo::default() };
        state.description.first_slot = first_slot;
        state.description.last_slot = first_slot + 8191;
        prost::encoding::message::encode(4, &state, &mut manifest);
    }
    let frames: [&[u8]; 5] = [&manifest, b"first", b"", b"second", b""];
    let seed = frames.map(|it| [&(it.len() as u32).to_le_bytes(), it].concat()).concat();
    let missing = Appendix::from_bytes(&seed).expect("it is whole").manifest().missing().count();
    assert_eq!(missing, 0, "its shards have all slots");
    vec![seed]
}

/// Describes an appendix, as `quorate snapshot status` does.
pub(crate) fn appendix(bytes: &[u8]) {
    if let Ok(appendix) = Appendix::from_bytes(bytes) {
        let summary = BackupSummary::of(appendix.manifest(), &|at| appendix.chunks(at));
        std::hint::black_box((appendix.manifest().keyspaces(), summary.ok()));
    }
}
