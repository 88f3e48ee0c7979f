//! LZF, with which Redis compresses strings: runs of plain bytes, and references to bytes that came before.

use crate::Error;

/// The bytes that were compressed. There must be `length` of them.
pub(super) fn expand(compressed: &[u8], length: usize) -> Result<Vec<u8>, Error> {
    let plain = try_expand(compressed, length).filter(|plain| plain.len() == length);
    plain.ok_or(Error::Damaged("a compressed string can't be expanded"))
}

fn try_expand(mut rest: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    while let Some(&control) = rest.split_off_first() {
        let (high, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if high == 0 {
            plain.extend_from_slice(rest.split_off(..low + 1)?);
        } else {
            let more = if high == 7 { *rest.split_off_first()? } else { 0 };
            let distance = (low << 8 | usize::from(*rest.split_off_first()?)) + 1;
            let start = plain.len().checked_sub(distance)?;
            let end = plain.len() + high + usize::from(more) + 2;
            // A reference may reach into the bytes that it makes. They repeat then.
            while plain.len() < end {
                let count = (plain.len() - start).min(end - plain.len());
                plain.extend_from_within(start..start + count);
            }
        }
        if plain.len() > length {
            return None;
        }
    }
    Some(plain)
}
