//! HyperLogLog, with the hash, the estimator and the format of Redis, so that both count the same and read each other's strings.
//!
//! The hash of an element chooses one of 16,384 registers. The register keeps the longest run of zeros, plus one, that the rest
//! of such a hash has ended with. Long runs are rare, so the registers tell how many different elements there were.
//!
//! Source: Flajolet, Fusy, Gandouet and Meunier, "HyperLogLog", 2007. The estimator is the improved one of Ertl, "New cardinality
//! estimation algorithms for HyperLogLog sketches", 2017. It needs only operations that IEEE 754 defines exactly.
//!
//! | bytes | of the string |
//! |---|---|
//! | 4 | `HYLL` |
//! | 4 | 0 if dense, 1 if sparse; then three zeros |
//! | 8 | a count that Redis caches, little-endian. The highest bit marks it as stale. Here it is always marked, and never read. |
//! | … | dense: 6 bits for each register, the low bits first. Sparse: runs of equal registers, see below. |
//!
//! | run | registers | their value |
//! |---|---|---|
//! | `00llllll` | l + 1 | 0 |
//! | `01llllll llllllll` | l + 1 | 0 |
//! | `1vvvvvll` | l + 1 | v + 1 |

use std::borrow::Cow;

use bytes::Bytes;

use crate::level::StoreLevel;
use crate::reply::Refusal;

const INDEX_BITS: u32 = 14;
pub(crate) const REGISTERS: usize = 1 << INDEX_BITS;
/// The highest value of a register: the rest of the hash has only zeros.
const RANK_MAX: usize = 64 - INDEX_BITS as usize + 1;

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const STALE_COUNT: u64 = 1 << 63;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
/// A string that would be longer, or have a higher register, is dense.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;

/// The registers of a HyperLogLog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sketch {
    registers: Vec<u8>,
    /// Whether it was read from a dense string. It never becomes sparse again.
    is_dense: bool,
}

impl Default for Sketch {
    fn default() -> Self {
        Sketch { registers: vec![0; REGISTERS], is_dense: false }
    }
}

impl Sketch {
    /// The sketch in a string.
    pub(crate) fn decode(string: &[u8]) -> Result<Self, Refusal> {
        let parts = string.split_at_checked(HEADER_BYTES).filter(|_| string.starts_with(MAGIC));
        let (header, body) = parts.ok_or(Refusal::NotAHyperLogLog)?;
        let encoding = header[MAGIC.len()];
        let registers = match encoding {
            DENSE if body.len() == DENSE_BYTES => decode_dense(body),
            SPARSE => decode_sparse(body),
            _ => return Err(Refusal::NotAHyperLogLog),
        };
        let registers = registers.ok_or(Refusal::DamagedHyperLogLog)?;
        Ok(Sketch { registers, is_dense: encoding == DENSE })
    }

    /// Its string.
    pub(crate) fn encode(&self) -> Bytes {
        let sparse = if self.is_dense { None } else { encode_sparse(&self.registers) };
        let (encoding, body) = match sparse {
            Some(body) => (SPARSE, body),
            None => (DENSE, encode_dense(&self.registers)),
        };
        with_header(encoding, &body)
    }

    /// Adds an element, and returns whether a register has changed.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let (index, rank) = register_of(element);
        let register = &mut self.registers[index];
        let is_higher = rank > *register;
        *register = rank.max(*register);
        is_higher
    }

    /// Adds all that was added to another one.
    pub(crate) fn merge(&mut self, other: &Sketch) {
        self.is_dense |= other.is_dense;
        for (own, other) in self.registers.iter_mut().zip(&other.registers) {
            *own = *other.max(own);
        }
    }

    /// About how many different elements were added.
    pub(crate) fn estimate(&self) -> i64 {
        let mut histogram = [0_u32; RANK_MAX + 1];
        self.registers.iter().for_each(|rank| histogram[usize::from(*rank)] += 1);
        let (histogram, m) = (histogram.map(f64::from), REGISTERS as f64);
        let full = m * tau((m - histogram[RANK_MAX]) / m);
        let sum = histogram[1..RANK_MAX].iter().rev().fold(full, |sum, count| (sum + count) * 0.5);
        let alpha = 0.5 / std::f64::consts::LN_2;
        (alpha * m * m / (sum + m * sigma(histogram[0] / m))).round() as i64
    }
}

/// Adds elements to the sketch in a string. Returns the new string if a register has changed. A dense string is not unpacked.
/// From [`StoreLevel::Packed`] on its other registers are not read, as in Redis: a count still finds their damage.
pub(crate) fn add_to_string(
    string: &[u8],
    elements: &[Bytes],
    level: StoreLevel,
) -> Result<Option<Bytes>, Refusal> {
    let Some(body) =
        dense_body(string).filter(|body| level >= StoreLevel::Packed || has_valid_ranks(body))
    else {
        let mut sketch = Sketch::decode(string)?;
        let raised = elements.iter().filter(|element| sketch.add(element)).count();
        return Ok((raised > 0).then(|| sketch.encode()));
    };
    let mut body = Cow::Borrowed(body);
    for (index, rank) in elements.iter().map(|element| register_of(element)) {
        let mut four = unpack(&body.as_chunks().0[index / 4]);
        if rank > four[index % 4] {
            four[index % 4] = rank;
            body.to_mut().as_chunks_mut().0[index / 4] = pack(&four);
        }
    }
    Ok(matches!(body, Cow::Owned(_)).then(|| with_header(DENSE, &body)))
}

/// The register that an element falls into, and the value that it gives.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash(element);
    let rank = ((hash >> INDEX_BITS).trailing_zeros() + 1).min(RANK_MAX as u32) as u8;
    (hash as usize % REGISTERS, rank)
}

fn with_header(encoding: u8, body: &[u8]) -> Bytes {
    [MAGIC, &[encoding, 0, 0, 0], &STALE_COUNT.to_le_bytes(), body].concat().into()
}

/// The packed registers of a string, if it is dense and has the right length.
fn dense_body(string: &[u8]) -> Option<&[u8]> {
    let is_dense = string.len() == HEADER_BYTES + DENSE_BYTES
        && string.starts_with(MAGIC)
        && string[MAGIC.len()] == DENSE;
    is_dense.then(|| &string[HEADER_BYTES..])
}

/// Whether no packed register is above [`RANK_MAX`], 51. It tests eight at a time: 52 to 63 are `1101xx` and `111xxx`.
fn has_valid_ranks(body: &[u8]) -> bool {
    const LOWEST_BITS: u64 = 0x0410_4104_1041;
    let too_high = body.as_chunks().0.iter().fold(0, |found, &[a, b, c, d, e, f]| {
        let eight = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
        found | (eight >> 5 & eight >> 4 & (eight >> 3 | eight >> 2))
    });
    too_high & LOWEST_BITS == 0
}

/// Ertl's correction for the share `x` of the registers that are 0.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut weight, mut sum) = (1.0, x);
    loop {
        x *= x;
        let next = sum + x * weight;
        if next == sum {
            return sum;
        }
        (weight, sum) = (2.0 * weight, next);
    }
}

/// Ertl's correction for the share `x` of the registers that are below the highest value.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut weight, mut sum) = (0.5, 1.0 - x);
    loop {
        x = x.sqrt();
        let next = sum - (1.0 - x) * (1.0 - x) * weight;
        if next == sum {
            return sum / 3.0;
        }
        (weight, sum) = (0.5 * weight, next);
    }
}

/// Appleby's MurmurHash64A, with the seed of Redis.
fn murmur_hash(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |number: u64| number ^ number >> 47;
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let (words, tail) = bytes.as_chunks::<8>();
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

/// Three bytes hold four registers.
fn unpack([a, b, c]: &[u8; 3]) -> [u8; 4] {
    [a & 63, a >> 6 | b << 2 & 63, b >> 4 | c << 4 & 63, c >> 2]
}

fn pack([a, b, c, d]: &[u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

/// None if a register has a value that no hash gives.
fn decode_dense(body: &[u8]) -> Option<Vec<u8>> {
    let registers = || body.as_chunks().0.iter().map(unpack).collect::<Vec<_>>().into_flattened();
    has_valid_ranks(body).then(registers)
}

fn encode_dense(registers: &[u8]) -> Vec<u8> {
    registers.as_chunks().0.iter().map(pack).collect::<Vec<_>>().into_flattened()
}

/// None if the runs do not add up to all registers.
fn decode_sparse(body: &[u8]) -> Option<Vec<u8>> {
    let (mut registers, mut start) = (vec![0; REGISTERS], 0);
    let mut bytes = body.iter().map(|byte| usize::from(*byte));
    while let Some(byte) = bytes.next() {
        let (rank, more) = match byte >> 6 {
            0 => (0, byte),
            1 => (0, (byte & 63) << 8 | bytes.next()?),
            _ => ((byte >> 2 & 31) + 1, byte & 3),
        };
        if rank > 0 {
            registers.get_mut(start..=start + more)?.fill(rank as u8);
        }
        start += more + 1;
    }
    (start == REGISTERS).then_some(registers)
}

/// The runs of equal registers. Most registers of a sparse string are 0, so eight are compared at a time.
fn runs(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let rank = *rest.first()?;
        let length = 8 * rest.as_chunks().0.iter().take_while(|eight| **eight == [rank; 8]).count();
        let length = length + rest[length..].iter().take_while(|other| **other == rank).count();
        rest.split_off(..length)
    })
}

/// None if the string must be dense.
fn encode_sparse(registers: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    for run in runs(registers) {
        let more = run.len() as u16 - 1;
        match run[0] {
            0 if more < 64 => body.push(more as u8),
            0 => body.extend((0x4000 | more).to_be_bytes()),
            rank if rank > SPARSE_RANK_MAX => return None,
            rank => {
                body.extend(run.chunks(4).map(|it| 0x80 | (rank - 1) << 2 | (it.len() as u8 - 1)));
            }
        }
    }
    (HEADER_BYTES + body.len() <= SPARSE_BYTES_MAX).then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What Valkey 9.1 stores after `PFADD key a b c`.
    const ABC: &[u8] =
        b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x60\xf3\x80\x50\xb1\x84\x4b\xfb\x80\x42\x5a";

    #[test]
    fn the_string_is_that_of_valkey() {
        let mut sketch = Sketch::default();
        assert_eq!([b"a", b"b", b"c", b"a"].map(|it| sketch.add(it)), [true, true, true, false]);
        assert_eq!((&sketch.encode()[..], sketch.estimate()), (ABC, 3));
    }

    #[test]
    fn both_encodings_keep_the_registers_and_the_estimate_is_near() {
        for count in [0, 500, 50_000_i64] {
            let mut sketch = Sketch::default();
            (0..count).for_each(|number| _ = sketch.add(&number.to_le_bytes()));
            let read = Sketch::decode(&sketch.encode()).unwrap();
            assert_eq!((&read.registers, read.is_dense), (&sketch.registers, count > 500));
            assert!((read.estimate() - count).abs() <= count / 40, "{count}: {}", read.estimate());
        }
    }

    #[test]
    fn adding_to_a_string_gives_the_string_of_the_sketch_whether_sparse_or_dense() {
        let (mut sketch, mut string) = (Sketch::default(), Sketch::default().encode());
        for first in (0..6_000_u32).step_by(60) {
            let elements: Vec<Bytes> =
                (first..first + 60).map(|it| it.to_string().into()).collect();
            elements.iter().for_each(|element| _ = sketch.add(element));
            string = add_to_string(&string, &elements, StoreLevel::Packed).unwrap().unwrap();
            assert_eq!(string, sketch.encode());
            assert_eq!(add_to_string(&string, &elements, StoreLevel::Packed), Ok(None));
        }
        assert!(dense_body(&string).is_some());
    }

    #[test]
    fn each_rank_that_no_hash_gives_is_found_in_each_place() {
        for (place, rank) in (0..16).flat_map(|place| (0..64).map(move |rank| (place, rank))) {
            let mut registers = [RANK_MAX as u8; 16];
            registers[place] = rank;
            assert_eq!(has_valid_ranks(&encode_dense(&registers)), usize::from(rank) <= RANK_MAX);
        }
    }

    #[test]
    fn damaged_strings_are_refused() {
        for length in 0..ABC.len() {
            assert!(Sketch::decode(&ABC[..length]).is_err(), "{length}");
        }
        let too_high = [b"HYLL", &[0; 12][..], &[0xff; DENSE_BYTES]].concat();
        for string in [[ABC, b"\x80"].concat(), too_high] {
            assert_eq!(Sketch::decode(&string), Err(Refusal::DamagedHyperLogLog));
            assert_eq!(
                add_to_string(&string, &[], StoreLevel::CrossShard),
                Err(Refusal::DamagedHyperLogLog)
            );
        }
    }
}
