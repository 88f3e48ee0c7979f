//! The Merkle tree of a partition: a trie over positions, with 16 branches at each level.
//!
//! A digest is the sum of the hashes of the elements below, so a change updates one record at each level and reads no sibling.
//! A branch is split when it gets more than [`LEAF_ELEMENTS`]. Digests below a leaf are computed from its elements, so two
//! replicas can compare any branch, however their trees have grown.

use bytes::{BufMut, Bytes};
use quorate_core::SortedMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::PrefixId;
use super::address::{Address, Partition, Span};
use super::codec::{Codec, Malformed, fields};
use super::element::Element;

pub(super) const LEAF_ELEMENTS: u64 = 32;
/// The first byte of a branch's key in the engine.
const BRANCHES: u8 = b't';
const ROOT_DEPTH: u8 = 2;
const KEY_DEPTH: u8 = 8;
const DEPTH_MAX: u8 = 16;
/// A [`Builder`] keeps its branches in memory. So it splits none that has less than this part of the elements so far.
const BUILT_LEAVES: u64 = 8192;

/// The positions of a prefix that begin with the same hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Branch {
    prefix: PrefixId,
    /// The number of digits.
    depth: u8,
    /// The first position.
    first: u64,
}

/// What is below a branch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Summary {
    pub(super) digest: u64,
    pub(super) elements: u64,
    pub(super) bytes: u64,
    pub(super) tombstones: u64,
    /// Whether its children have records.
    pub(super) is_split: bool,
}

impl Branch {
    pub(super) fn root(partition: Partition) -> Self {
        let first = u64::from(partition.number) << 56;
        Branch { prefix: partition.prefix, depth: ROOT_DEPTH, first }
    }

    /// The branch with all elements of an address's key. Each of its children has elements of one type.
    pub(super) fn of_key(address: &Address) -> Self {
        let first = address.position() & !below(KEY_DEPTH);
        Branch { prefix: address.prefix(), depth: KEY_DEPTH, first }
    }

    pub(super) fn is_root(self) -> bool {
        self.depth == ROOT_DEPTH
    }

    pub(super) fn partition(self) -> Partition {
        Partition { prefix: self.prefix, number: (self.first >> 56) as u8 }
    }

    /// The child that has a position. None at the greatest depth.
    pub(super) fn child(self, position: u64) -> Option<Branch> {
        let depth = self.depth + 1;
        (depth <= DEPTH_MAX).then(|| Branch { depth, first: position & !below(depth), ..self })
    }

    pub(super) fn children(self) -> impl Iterator<Item = Branch> {
        let width = below(self.depth + 1) + 1;
        (0..16).filter_map(move |digit| self.child(self.first | (digit * width)))
    }

    pub(super) fn span(self) -> Span {
        Span::between(self.prefix, self.first, self.first | below(self.depth))
    }

    pub(super) fn key(self) -> Bytes {
        let mut key = vec![BRANCHES, self.depth];
        key.put_u32(self.prefix.0);
        key.put_u64(self.first);
        key.into()
    }

    /// The keys of all roots in the engine.
    pub(super) fn root_keys() -> std::ops::Range<Bytes> {
        Bytes::from_static(&[BRANCHES, ROOT_DEPTH])..Bytes::from_static(&[BRANCHES, ROOT_DEPTH + 1])
    }

    /// The partition of a root's key.
    pub(super) fn partition_in(key: &[u8]) -> Result<Partition, Malformed> {
        match *key {
            [_, _, a, b, c, d, number, ..] => {
                Ok(Partition { prefix: PrefixId(u32::from_be_bytes([a, b, c, d])), number })
            }
            _ => Err(Malformed("the key of a branch is too short")),
        }
    }
}

/// The bits of a position that a branch of this depth leaves open.
fn below(depth: u8) -> u64 {
    u64::MAX.checked_shr(4 * u32::from(depth)).unwrap_or(0)
}

impl Summary {
    /// The summary of one element, which is stored as `value`.
    pub(super) fn of(element: &Element, value: &[u8]) -> Self {
        if element.writes.is_empty() {
            return Summary::default();
        }
        let address = element.address.bytes();
        Summary {
            digest: xxh3_64_with_seed(value, xxh3_64(address)),
            elements: 1,
            bytes: (address.len() + value.len()) as u64,
            tombstones: element.writes.iter().filter(|write| !write.is_live()).count() as u64,
            is_split: false,
        }
    }

    pub(super) fn add(&mut self, other: &Summary) {
        self.combine(other, u64::wrapping_add);
    }

    pub(super) fn subtract(&mut self, other: &Summary) {
        self.combine(other, u64::wrapping_sub);
    }

    fn combine(&mut self, other: &Summary, operation: fn(u64, u64) -> u64) {
        self.digest = operation(self.digest, other.digest);
        self.elements = operation(self.elements, other.elements);
        self.bytes = operation(self.bytes, other.bytes);
        self.tombstones = operation(self.tombstones, other.tombstones);
    }
}

type Children = Vec<(Branch, Summary)>;

/// Builds the trees of elements that come in order. Its leaves may be larger than usual, and are split by their next change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Builder {
    /// The branches above the last element from its root on, each with its finished children.
    open: Vec<(Branch, Summary, Children)>,
    /// The branches that get a record, in the order of their keys.
    built: SortedMap<(u8, Branch), Summary>,
    elements: u64,
}

impl Builder {
    pub(super) fn add(&mut self, address: &Address, element: &Summary) {
        let root = Branch::root(address.partition());
        let path = std::iter::successors(Some(root), |it| it.child(address.position()));
        let shared = path.clone().zip(&self.open).take_while(|(new, old)| *new == old.0).count();
        self.close(shared);
        self.open.extend(path.skip(shared).map(|branch| (branch, Summary::default(), Vec::new())));
        self.open.iter_mut().for_each(|(_, summary, _)| summary.add(element));
        self.elements += 1;
    }

    /// The branches in the order of their keys.
    pub(super) fn finish(mut self) -> impl Iterator<Item = (Branch, Summary)> {
        self.close(0);
        self.built.into_iter().map(|((_, branch), summary)| (branch, summary))
    }

    fn close(&mut self, kept: usize) {
        let leaf_elements = LEAF_ELEMENTS.max(self.elements / BUILT_LEAVES);
        while self.open.len() > kept
            && let Some((branch, mut summary, children)) = self.open.pop()
        {
            let is_large = summary.elements > leaf_elements && !children.is_empty();
            summary.is_split = is_large || children.iter().any(|(_, child)| child.is_split);
            if summary.is_split {
                self.built.extend(children.into_iter().map(|(it, below)| ((it.depth, it), below)));
            }
            match self.open.last_mut() {
                Some((.., siblings)) => siblings.push((branch, summary)),
                None => self.built.extend([((branch.depth, branch), summary)]),
            }
        }
    }
}

fields!(Summary: digest, elements, bytes, tombstones, is_split);

impl Codec for Branch {
    fn put(&self, to: &mut Vec<u8>) {
        self.prefix.put(to);
        self.depth.put(to);
        // The open bits are zeros, which cost nothing at this end.
        self.first.reverse_bits().put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Malformed> {
        let (prefix, depth) = Codec::take(from)?;
        let first = u64::take(from)?.reverse_bits();
        match (ROOT_DEPTH..=DEPTH_MAX).contains(&depth) && first & below(depth) == 0 {
            true => Ok(Branch { prefix, depth, first }),
            false => Err(Malformed("a branch is invalid")),
        }
    }
}
