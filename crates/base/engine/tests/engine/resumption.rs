//! A snapshot goes on from what an earlier one has left.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::snapshot::{Contents, Flaw, Framing, Reader, Remnant, Writer};
use quorate_engine::{AnyEngine, Batch, Engine, EngineOptions, LsmEngine, View};

const KEYS: u32 = 2_000;
const CHUNK_BYTES: usize = 4 << 10;
const SEGMENT_BYTES: usize = 500;

/// Takes any record.
struct Anything(Framing);

impl Contents for Anything {
    fn framing(&self) -> Framing {
        self.0
    }

    fn take_record(&mut self, _: &Bytes, _: &Bytes) -> Result<(), Flaw> {
        Ok(())
    }

    fn marker(&self) -> Option<Bytes> {
        None
    }
}

fn open(dir: &Path) -> AnyEngine {
    LsmEngine::open(dir, EngineOptions::default()).unwrap().into()
}

fn trees(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().flatten().filter(|it| it.path().is_dir()).count()
}

fn write(engine: &mut AnyEngine, changes: impl Iterator<Item = (u32, Option<u8>)>) {
    let mut batch = Batch::default();
    for (number, value) in changes {
        match value {
            Some(byte) => batch.put(format!("{number:06}"), vec![byte; 100]),
            None => batch.delete(format!("{number:06}")),
        }
    }
    engine.write(&mut batch);
}

/// It has the even keys.
fn sender() -> AnyEngine {
    let mut engine = AnyEngine::in_memory();
    write(&mut engine, (0..KEYS).map(|number| (2 * number, Some(0))));
    engine
}

fn remnant(receiver: &AnyEngine) -> Option<Arc<Remnant>> {
    let mut remnant = Remnant::new(receiver.partial_import()?, SEGMENT_BYTES);
    while !remnant.index_some(CHUNK_BYTES).unwrap() {}
    Some(remnant.into())
}

/// Sends at most so many chunks, and installs the map if those are all. Returns how many bytes have travelled.
fn transfer(from: &AnyEngine, to: &mut AnyEngine, framing: Framing, chunks: usize) -> usize {
    let mut reader = Reader::new(from.view(), framing, Bytes::new(), CHUNK_BYTES);
    let remnant = remnant(to);
    let mut writer = Writer::resumable(to, Anything(framing)).unwrap();
    if let Some(remnant) = remnant {
        reader.leave_out(remnant.held());
        writer.reuse(remnant);
    }
    let mut bytes = 0;
    for chunk in std::iter::from_fn(|| reader.read().unwrap()).take(chunks) {
        let reused = writer.reused_bytes();
        writer.add(&chunk).unwrap();
        assert!(writer.reused_bytes() - reused < 2 * CHUNK_BYTES as u64, "a step is bounded");
        bytes += chunk.len();
        writer.checkpoint();
    }
    if writer.is_whole() {
        writer.adopt(to).unwrap();
    }
    bytes
}

#[test]
fn a_later_state_needs_only_what_the_remnant_lacks_and_is_never_mixed_with_it() {
    for framing in [Framing::Plain, Framing::Numbered, Framing::Delimited] {
        let (mut from, mut to) = (sender(), AnyEngine::in_memory());
        let whole = transfer(&from, &mut AnyEngine::in_memory(), framing, usize::MAX);
        let first = transfer(&from, &mut to, framing, 40);
        // Other values of the same length, new keys and deleted ones.
        write(&mut from, [(0, Some(1)), (500, Some(1)), (901, Some(1)), (1_400, None)].into_iter());
        let second = transfer(&from, &mut to, framing, usize::MAX);
        assert!(
            first > whole / 2 && first + second < whole * 11 / 10,
            "{first} + {second} of {whole}"
        );
        assert!(to.scan(..).eq(from.scan(..)) && to.partial_import().is_none(), "{framing:?}");
    }
}

#[test]
fn the_remnant_that_has_come_furthest_outlasts_restarts_and_its_files_go_in_the_end() {
    let (dir, from) = (tempfile::tempdir().unwrap(), sender());
    let whole = transfer(&from, &mut AnyEngine::in_memory(), Framing::Numbered, usize::MAX);
    let mut sent = 0;
    for chunks in [20, 5, 40, 10] {
        sent += transfer(&from, &mut open(dir.path()), Framing::Numbered, chunks);
        assert!(trees(dir.path()) <= 3);
    }
    let mut to = open(dir.path());
    assert!(to.scan(..).next().is_none());
    sent += transfer(&from, &mut to, Framing::Numbered, usize::MAX);
    assert!(sent < whole * 12 / 10 && to.scan(..).eq(from.scan(..)), "{sent} of {whole}");
    drop(to);
    assert!(open(dir.path()).partial_import().is_none());
    assert_eq!(trees(dir.path()), 1);
}

#[test]
fn a_remnant_that_is_discarded_or_has_lost_a_file_is_removed() {
    let (dir, from) = (tempfile::tempdir().unwrap(), sender());
    let mut to = open(dir.path());
    transfer(&from, &mut to, Framing::Numbered, 5);
    assert_eq!(trees(dir.path()), 2);
    to.discard_partial_imports();
    assert_eq!(trees(dir.path()), 1);
    transfer(&from, &mut to, Framing::Numbered, 5);
    drop(to);
    std::fs::write(dir.path().join("2/current"), "damaged").unwrap();
    assert!(open(dir.path()).partial_import().is_none());
    assert_eq!(trees(dir.path()), 1);
}

#[test]
fn a_reference_to_records_that_are_gone_is_refused() {
    let (from, mut to) = (sender(), AnyEngine::in_memory());
    transfer(&from, &mut to, Framing::Numbered, 5);
    let mut reader = Reader::new(from.view(), Framing::Numbered, Bytes::new(), CHUNK_BYTES);
    reader.leave_out(remnant(&to).unwrap().held());
    let mut writer = Writer::resumable(&mut to, Anything(Framing::Numbered)).unwrap();
    assert!(writer.add(&reader.read().unwrap().unwrap()).is_err());
}
