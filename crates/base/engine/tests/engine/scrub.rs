//! A scrub finds damage anywhere in a table, and the engine learns of it only when it is told.

use quorate_engine::{Batch, Engine, EngineError, EngineOptions, LsmEngine, Scrub};

const STEP_BYTES: u64 = 100;

fn check(scrub: &mut Scrub) -> Result<(), EngineError> {
    while scrub.step(STEP_BYTES)? == STEP_BYTES {}
    Ok(())
}

#[test]
fn a_scrub_finds_every_flipped_bit_and_a_cut() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = || LsmEngine::open(dir.path(), EngineOptions::default()).expect("the engine opens");
    let (mut engine, mut batch) = (open(), Batch::default());
    batch.put("key", "value");
    engine.write(&mut batch);
    engine.close().expect("the disk is well");
    let mut engine = open();
    while engine.poll().is_ok() && engine.size().is_merging {
        std::thread::yield_now();
    }
    let scrub = || engine.scrub(u64::MAX).expect("there is a table");
    assert_eq!(check(&mut scrub()), Ok(()));
    assert!(engine.scrub(scrub().number()).is_none(), "there is only one");

    let table = dir.path().join(format!("1/tables/{}", scrub().number()));
    let sound = std::fs::read(&table).expect("the table is there");
    let flipped = (0..sound.len()).map(|at| {
        let mut bytes = sound.clone();
        bytes[at] ^= 1;
        bytes
    });
    for bytes in flipped.chain([sound[..sound.len() - 1].to_vec()]) {
        std::fs::write(&table, bytes).expect("the table is written");
        assert!(check(&mut scrub()).is_err_and(|error| error.is_damage()));
    }

    let mut scrub = scrub();
    let damage = check(&mut scrub).expect_err("the table is cut");
    assert!(engine.poll().is_ok());
    scrub.report(&damage);
    assert_eq!(engine.poll(), Err(damage));
}
