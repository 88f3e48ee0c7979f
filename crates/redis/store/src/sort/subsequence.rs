//! The longest common subsequence of two strings, by dynamic programming (Wagner and Fischer, 1974).

/// The most cells of the table. It has one for each pair of prefixes, and so bounds both time and memory.
pub(crate) const CELLS_MAX: usize = 4 << 20;

/// Bytes that follow each other in both strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// Where it begins in each string.
    pub(crate) starts: [usize; 2],
    pub(crate) length: usize,
}

/// How many cells the table has for strings of these lengths.
pub(crate) fn cells(one: usize, other: usize) -> usize {
    (one + 1).saturating_mul(other + 1)
}

/// The runs of a longest common subsequence, the last one first. The table must not have more than [`CELLS_MAX`] cells.
pub(crate) fn runs(one: &[u8], other: &[u8]) -> Vec<Run> {
    // The length for the first i bytes of one and the first j of the other. The shorter string has at most 2,047 bytes.
    let mut table = vec![0_u16; cells(one.len(), other.len())];
    let at = |i: usize, j: usize| i * (other.len() + 1) + j;
    for (i, own) in one.iter().enumerate() {
        for (j, others) in other.iter().enumerate() {
            table[at(i + 1, j + 1)] = match own == others {
                true => table[at(i, j)] + 1,
                false => table[at(i, j + 1)].max(table[at(i + 1, j)]),
            };
        }
    }
    let (mut i, mut j, mut runs) = (one.len(), other.len(), Vec::new());
    while i > 0 && j > 0 {
        let pairs = one[..i].iter().rev().zip(other[..j].iter().rev());
        let length = pairs.take_while(|(own, others)| own == others).count();
        if length > 0 {
            (i, j) = (i - length, j - length);
            runs.push(Run { starts: [i, j], length });
        } else if table[at(i - 1, j)] > table[at(i, j - 1)] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}
