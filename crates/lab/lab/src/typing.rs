//! Two people type into one text: the two copies behind the page `typing.html`.
//!
//! A setup cannot say this, since its requests are chosen from a few that the row offers. So the page keeps a list of what has
//! happened, and [`replay`] applies all of it to two copies of the row `text`. The server keeps nothing between two questions.
//! The page is the link: it decides which messages arrive, and when. It never merges.
//!
//! Events are joined by `_`, and each begins with the number of its replica:
//!
//! | event | what happened |
//! |---|---|
//! | `1i4.97` | n1 inserted the character with code point 97 after 4 letters |
//! | `1d4` | n1 deleted the letter after 4 others |
//! | `2m7` | n2 merged the state that n1 had after the first 7 events |

use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_protocols::crdt::Merge;
use quorate_protocols::crdt::text::Text;

use crate::refusal::Refusal;

/// The most letters that may be typed or deleted. The time of a replay grows with the square of their number.
pub const EDITS_MAX: usize = 1_000;
/// The most events: each edit, and one merge of the state that was sent with it.
const EVENTS_MAX: usize = 2 * EDITS_MAX;

/// A letter of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Letter {
    /// The number of the replica at which it was typed.
    pub author: u64,
    /// The count of its stamp. With the author, it names the letter in both copies.
    pub count: u64,
    /// None if it was deleted.
    pub char: Option<char>,
}

/// What happened at a replica.
#[derive(Clone, Copy)]
enum Event {
    Insert { index: usize, char: char },
    Delete { index: usize },
    Merge { sent_after: usize },
}

/// The letters of n1 and of n2 after these events, in their order, the deleted ones among them.
///
/// # Errors
/// `Bound` if there are too many events, or if one cannot be read or cannot have happened.
pub fn replay(events: &str) -> Result<[Vec<Letter>; 2], Refusal> {
    let words: Vec<&str> = events.split_terminator('_').collect();
    let refused =
        |word: &str| Refusal::Bound(format!("the event {word:?} is not possible; start again"));
    let events = words.iter().map(|word| read(word).ok_or_else(|| refused(word)));
    let events: Vec<(usize, Event)> = events.collect::<Result<_, _>>()?;
    let merges = events.iter().filter_map(|(side, event)| match event {
        Event::Merge { sent_after } => Some((1 - side, *sent_after)),
        Event::Insert { .. } | Event::Delete { .. } => None,
    });
    if events.len() > EVENTS_MAX || events.len() - merges.clone().count() > EDITS_MAX {
        let why = format!("the page takes up to {EDITS_MAX} edits, each merged once; start again");
        return Err(Refusal::Bound(why));
    }

    // A state is kept only if it arrives later, and only until then.
    let arriving: SortedSet<(usize, usize)> = merges.collect();
    let mut under_way: SortedMap<(usize, usize), Text> = SortedMap::new();
    let mut copies = [Text::default(), Text::default()];
    for (before, (side, event)) in events.into_iter().enumerate() {
        for sender in (0..2).filter(|sender| arriving.contains(&(*sender, before))) {
            under_way.insert((sender, before), copies[sender].clone());
        }
        let copy = &mut copies[side];
        let happened = match event {
            Event::Insert { index, char } => (index <= copy.chars().count())
                .then(|| copy.insert(NodeId(side as u64 + 1), index, char)),
            Event::Delete { index } => copy.delete(index).map(drop),
            Event::Merge { sent_after } => {
                under_way.remove(&(1 - side, sent_after)).map(|state| copy.merge(&state))
            }
        };
        happened.ok_or_else(|| refused(words[before]))?;
    }
    Ok(copies.each_ref().map(letters))
}

/// Reads an event, with its side: 0 for n1, 1 for n2.
fn read(word: &str) -> Option<(usize, Event)> {
    let (replica, rest) = word.split_at_checked(1)?;
    let side = ["1", "2"].iter().position(|known| *known == replica)?;
    let event = match rest.split_at_checked(1)? {
        ("i", rest) => {
            let (index, code) = rest.split_once('.')?;
            Event::Insert { index: index.parse().ok()?, char: char::from_u32(code.parse().ok()?)? }
        }
        ("d", index) => Event::Delete { index: index.parse().ok()? },
        ("m", count) => Event::Merge { sent_after: count.parse().ok()? },
        _ => return None,
    };
    Some((side, event))
}

fn letters(text: &Text) -> Vec<Letter> {
    let mut chars = text.chars();
    let letters = text.letters().map(|(id, is_there)| Letter {
        author: id.of.0,
        count: id.count,
        char: if is_there { chars.next() } else { None },
    });
    letters.collect()
}
