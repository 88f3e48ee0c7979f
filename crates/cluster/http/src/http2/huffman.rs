//! Decodes HPACK's Huffman code (RFC 7541, appendix B).
//!
//! The code is canonical: the codes of one length are consecutive numbers in the order of their symbols, and follow those of
//! the shorter lengths. So the lengths alone define it.

/// The length in bits of each byte's code, and last that of the end marker, which no string may contain.
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];
const SHORTEST: usize = 5;
const LONGEST: usize = 30;

static CODE: Code = Code::new();

struct Code {
    /// The symbols in the order of their codes.
    symbols: [u16; LENGTHS.len()],
    /// For each length: the number after its last code.
    ends: [u64; LONGEST + 1],
    /// For each length: how much a code is above the place of its symbol.
    offsets: [u64; LONGEST + 1],
}

impl Code {
    const fn new() -> Self {
        let mut code =
            Code { symbols: [0; LENGTHS.len()], ends: [0; LONGEST + 1], offsets: [0; LONGEST + 1] };
        let (mut length, mut next, mut place) = (SHORTEST, 0, 0);
        while length <= LONGEST {
            code.offsets[length] = next - place as u64;
            let mut symbol = 0;
            while symbol < LENGTHS.len() {
                if LENGTHS[symbol] as usize == length {
                    code.symbols[place] = symbol as u16;
                    (next, place) = (next + 1, place + 1);
                }
                symbol += 1;
            }
            code.ends[length] = next;
            (length, next) = (length + 1, next << 1);
        }
        code
    }
}

/// Appends the decoded string to `text`. Returns `None` if it is damaged.
pub(super) fn decode(coded: &[u8], text: &mut Vec<u8>) -> Option<()> {
    let mut bytes = coded.iter();
    // The next `count` bits are the highest of `bits`.
    let (mut bits, mut count) = (0_u64, 0);
    loop {
        while count <= 56
            && let Some(byte) = bytes.next()
        {
            bits |= u64::from(*byte) << (56 - count);
            count += 8;
        }
        let first = |length: usize| bits >> (64 - length);
        let length = (SHORTEST..LONGEST).find(|length| first(*length) < CODE.ends[*length]);
        let length = length.unwrap_or(LONGEST);
        if length > count {
            // The last byte is filled with ones (section 5.2).
            return (count < 8 && bits.leading_ones() as usize == count).then_some(());
        }
        let symbol = CODE.symbols[(first(length) - CODE.offsets[length]) as usize];
        text.push(u8::try_from(symbol).ok()?);
        (bits, count) = (bits << length, count - length);
    }
}
