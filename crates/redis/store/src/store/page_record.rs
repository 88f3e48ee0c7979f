//! The record of one page of a string (`pages.rs`). A page of zeros has none.
//!
//! | form | bytes |
//! |---|---|
//! | plain | the page without the zeros at its end |
//! | sparse, from feature level 9 on | each byte that is not zero, after 2 bytes of its offset, big-endian; then a zero |

use bytes::Bytes;
use quorate_engine::EngineError;

use super::layout::damaged;
use crate::level::StoreLevel;

pub(super) const PAGE_BYTES: usize = 4096;
/// The most bytes that a sparse record lists.
const LISTED_MAX: usize = 256;
/// Zeros are skipped in such blocks.
const ZEROS: [u8; 64] = [0; 64];

/// The record of a page; none if it has only zeros.
pub(super) fn encode(page: &[u8], level: StoreLevel) -> Option<Bytes> {
    let used = || {
        let blocks = page.chunks(ZEROS.len()).enumerate();
        let blocks = blocks.filter(|(_, block)| **block != ZEROS);
        let offsets =
            blocks.flat_map(|(at, block)| at * ZEROS.len()..at * ZEROS.len() + block.len());
        offsets.filter(|offset| page[*offset] != 0)
    };
    let plain = &page[..=used().next_back()?];
    if level >= StoreLevel::CrossShard {
        let listed: Vec<usize> = used().take(LISTED_MAX + 1).collect();
        if listed.len() <= LISTED_MAX && 3 * listed.len() + 1 < plain.len() {
            let entries = listed.into_iter().flat_map(|at| [(at >> 8) as u8, at as u8, page[at]]);
            return Some(entries.chain([0]).collect());
        }
    }
    Some(Bytes::copy_from_slice(plain))
}

/// The page in a record, without the zeros at its end.
pub(super) fn decode(record: Bytes) -> Result<Bytes, EngineError> {
    let [entries @ .., 0] = &record[..] else { return Ok(record) };
    let (mut page, mut end) = (vec![0; PAGE_BYTES], 0);
    for [high, low, byte] in entries.as_chunks().0 {
        let offset = usize::from(u16::from_be_bytes([*high, *low]));
        *page
            .get_mut(offset)
            .ok_or_else(|| damaged("a page", "it lists a byte beyond its end"))? = *byte;
        end = end.max(offset + 1);
    }
    page.truncate(end);
    Ok(page.into())
}

/// The page in a record, or a page of zeros, at its full length.
pub(super) fn decode_full(record: Option<Bytes>) -> Result<Vec<u8>, EngineError> {
    let (stored, mut page) = (decode(record.unwrap_or_default())?, vec![0; PAGE_BYTES]);
    let start = page.get_mut(..stored.len()).ok_or_else(|| damaged("a page", "it is too long"))?;
    start.copy_from_slice(&stored);
    Ok(page)
}
