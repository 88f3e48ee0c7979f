//! The longest common subsequence of two strings, by dynamic programming (Wagner and Fischer, 1974).

use crate::level::StoreLevel;

/// Bytes that follow each other in both strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// Where it begins in each string.
    pub(crate) starts: [usize; 2],
    pub(crate) length: usize,
}

/// The most cells of the table. It has one for each pair of prefixes, and so bounds both time and memory. From level 21 on, the
/// limit is that of Redis with its default settings.
pub(crate) fn cells_max(level: StoreLevel) -> usize {
    if level >= StoreLevel::Unbounded { 128 << 20 } else { 4 << 20 }
}

/// How many cells the table has for strings of these lengths.
pub(crate) fn cells(one: usize, other: usize) -> usize {
    (one + 1).saturating_mul(other + 1)
}

/// The runs of a longest common subsequence, the last one first. The table must not have more than [`cells_max`] cells.
pub(crate) fn runs(one: &[u8], other: &[u8]) -> Vec<Run> {
    if one.is_empty() {
        return Vec::new();
    }
    // A row has the lengths for a prefix of one and each prefix of the other. The shorter string has at most 11,584 bytes.
    let mut row = vec![0_u16; other.len()];
    // One bit is kept of each cell: whether the length above it is greater than that to its left.
    let mut goes_up = vec![0_u8; (one.len() * other.len()).div_ceil(8)];
    let at = |i: usize, j: usize| i * other.len() + j;
    for (i, own) in one.iter().enumerate() {
        let (mut diagonal, mut left) = (0, 0);
        for (j, (others, cell)) in other.iter().zip(&mut row).enumerate() {
            let above = *cell;
            goes_up[at(i, j) / 8] |= u8::from(above > left) << (at(i, j) % 8);
            *cell = if own == others { diagonal + 1 } else { above.max(left) };
            (diagonal, left) = (above, *cell);
        }
    }
    let (mut i, mut j, mut runs) = (one.len(), other.len(), Vec::new());
    while i > 0 && j > 0 {
        let pairs = one[..i].iter().rev().zip(other[..j].iter().rev());
        let length = pairs.take_while(|(own, others)| own == others).count();
        if length > 0 {
            (i, j) = (i - length, j - length);
            runs.push(Run { starts: [i, j], length });
        } else if goes_up[at(i - 1, j - 1) / 8] & (1 << (at(i - 1, j - 1) % 8)) != 0 {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}
