//! The search in `crashes` finds each deliberate bug of the log.

use quorate_storage::Mutant;

use crate::crashes::{Reached, search};

fn search_with(mutant: Mutant, cases: u32, has_blobs: bool) -> Result<Reached, String> {
    search(cases, has_blobs, &|options| options.mutant = Some(mutant))
}

#[test]
fn a_blob_that_is_not_durable_or_outlives_its_record_is_caught() {
    for mutant in [
        Mutant::SkipsBlobSync,
        Mutant::ForgetsBlobNames,
        Mutant::KeepsTornBlobs,
        Mutant::SkipsInlinedSync,
    ] {
        let error = search_with(mutant, 1000, true).expect_err("it was not caught");
        assert!(error.contains("was acknowledged") || error.contains("did not open"), "{error}");
    }
}

#[test]
fn a_recovery_that_loses_a_record_behind_a_torn_tail_is_caught() {
    let error = search_with(Mutant::LosesTail, 4000, false).expect_err("the mutant was not caught");
    assert!(error.contains("was acknowledged and the log ends at"), "{error}");
}

#[test]
fn a_sync_that_does_not_sync_is_caught() {
    let error = search_with(Mutant::SkipsSync, 4000, false).expect_err("the mutant was not caught");
    assert!(error.contains("was acknowledged") || error.contains("did not open"), "{error}");
}

#[test]
fn a_segment_whose_name_is_not_durable_is_caught() {
    let error = search_with(Mutant::ForgetsDirectory, 4000, false).expect_err("it was not caught");
    assert!(error.contains("was acknowledged") || error.contains("did not open"), "{error}");
}
