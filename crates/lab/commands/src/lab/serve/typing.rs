//! The two copies of a text, as the page `typing.html` reads them.

use quorate_lab::Refusal;
use quorate_lab::typing::{EDITS_MAX, Letter, replay};
use serde_json::{Value, json};

/// JSON with the fields `edits_max` and `copies`. A letter is its author, its count, and its character or null.
pub(super) fn as_json(events: &str) -> Result<Value, Refusal> {
    let letter = |letter: &Letter| json!([letter.author, letter.count, letter.char]);
    let copies = replay(events)?.map(|letters| letters.iter().map(letter).collect::<Value>());
    Ok(json!({ "edits_max": EDITS_MAX, "copies": copies }))
}
