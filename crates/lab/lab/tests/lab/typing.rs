//! The two copies behind the page on which two people type.

use quorate_lab::typing::{EDITS_MAX, replay};

fn texts(events: &str) -> [String; 2] {
    let copies = replay(events).expect("these events are possible");
    copies.map(|letters| letters.iter().filter_map(|letter| letter.char).collect())
}

#[test]
fn a_merge_brings_the_state_as_it_was_sent() {
    let typed = "1i0.97_2i0.128512_1i1.98_2i1.60";
    assert_eq!(texts(""), ["", ""]);
    assert_eq!(texts(typed), ["ab", "😀<"]);
    assert_eq!(texts(&format!("{typed}_2m1")), ["ab", "a😀<"]);
    assert_eq!(texts(&format!("{typed}_2m3_1m4")), ["ab😀<", "ab😀<"]);
}

#[test]
fn an_old_state_does_not_bring_a_deleted_letter_back() {
    assert_eq!(texts("1i0.97_1i1.98_1d0_2m3_2m2"), ["b", "b"]);
}

#[test]
fn events_that_cannot_have_happened_are_refused() {
    for events in ["3d0", "1", "é", "1é", "1i0", "1i0.55296", "1i1.97", "1d0", "2m1", "1i0.97__1d0"]
    {
        let refusal = replay(events).expect_err(events).to_string();
        assert!(refusal.contains("is not possible"), "{events}: {refusal}");
    }
}

#[test]
fn edits_have_a_limit() {
    let typed = |count| vec!["1i0.97"; count].join("_");
    assert_eq!(texts(&typed(EDITS_MAX))[0].len(), EDITS_MAX);
    let refusal = replay(&typed(EDITS_MAX + 1)).expect_err("it is one too many").to_string();
    assert!(refusal.contains("up to 1000 edits"), "{refusal}");
}
