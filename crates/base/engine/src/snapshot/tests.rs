use bytes::Bytes;

use super::{Contents, Flaw, Framing, Reader, Writer};
use crate::{AnyEngine, Batch, Engine, View};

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

/// The values are empty, short, and longer than a varint of one byte can say.
fn filled_engine() -> AnyEngine {
    let (mut engine, mut batch) = (AnyEngine::in_memory(), Batch::default());
    for (key, length) in [(1, 0), (2, 1), (3, 200), (4, 7), (5, 0), (6, 31)] {
        batch.put(vec![key; usize::from(key)], vec![!key; length]);
    }
    engine.write(&mut batch);
    engine
}

fn chunks(engine: &AnyEngine, framing: Framing, chunk_bytes: usize) -> Vec<Bytes> {
    let head = if framing == Framing::Plain { "" } else { "the head of a store" };
    let mut reader = Reader::new(engine.view(), framing, head.into(), chunk_bytes);
    std::iter::from_fn(|| reader.read().unwrap()).collect()
}

/// The hashes were taken from the encoders that the three stores had in version 0.4. Chunks of these sizes end at every byte.
#[test]
fn each_framing_keeps_the_bytes_of_released_versions() {
    let engine = filled_engine();
    for (framing, expected) in [
        (Framing::Plain, 0xf652_549b_ae51_b31d),
        (Framing::Numbered, 0x52df_edd5_4e45_1a27),
        (Framing::Delimited, 0x5239_982e_c70c_9fc6),
    ] {
        let all = Vec::from_iter((0..400).flat_map(|size| chunks(&engine, framing, size)));
        assert_eq!(xxhash_rust::xxh3::xxh3_64(&all.concat()), expected, "{framing:?}");
    }
}

#[test]
fn chunks_of_any_size_give_the_same_records() {
    let engine = filled_engine();
    for framing in [Framing::Plain, Framing::Numbered, Framing::Delimited] {
        for size in 0..400 {
            let mut copy = AnyEngine::in_memory();
            let mut writer = Writer::new(&mut copy, Anything(framing)).unwrap();
            chunks(&engine, framing, size).iter().for_each(|chunk| writer.add(chunk).unwrap());
            writer.adopt(&mut copy).unwrap();
            assert!(copy.scan(..).eq(engine.scan(..)), "{framing:?} in chunks of {size} bytes");
        }
    }
}
