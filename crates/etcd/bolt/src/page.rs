//! The format of pages, for the reader and the writer.

/// The size of a page's header.
pub(crate) const HEAD_BYTES: usize = 16;
/// The size of an element, without its key and value.
pub(crate) const ELEMENT_BYTES: usize = 16;
/// The magic number of a meta page, and the version of the format.
pub(crate) const MAGIC: u32 = 0xED0C_DAED;
pub(crate) const VERSION: u32 = 2;
/// The content of a meta page: the bytes that its checksum covers, then the checksum.
pub(crate) const META_CHECKED_BYTES: usize = 56;
pub(crate) const META_BYTES: usize = META_CHECKED_BYTES + 8;
/// The flag of an element whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;
/// The size of a bucket's header: the page of its root, and a sequence number for users.
pub(crate) const BUCKET_BYTES: usize = 16;

/// The kinds of page.
pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
pub(crate) const META: u16 = 4;
pub(crate) const FREE_LIST: u16 = 16;

/// The header of a page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) id: u64,
    pub(crate) kind: u16,
    pub(crate) count: u16,
    /// The number of pages behind this one that belong to it.
    pub(crate) overflow: u32,
}

impl Head {
    pub(crate) fn decode(bytes: &[u8; HEAD_BYTES]) -> Self {
        let [a, b, c, d, e, f, g, h, kind, kind_high, count, count_high, overflow @ ..] = *bytes;
        Head {
            id: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            kind: u16::from_le_bytes([kind, kind_high]),
            count: u16::from_le_bytes([count, count_high]),
            overflow: u32::from_le_bytes(overflow),
        }
    }

    pub(crate) fn encode(self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..8].copy_from_slice(&self.id.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.kind.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[12..].copy_from_slice(&self.overflow.to_le_bytes());
        bytes
    }
}

/// The checksum of a meta page: FNV-1a, of 64 bits.
pub(crate) fn checksum(checked: &[u8]) -> u64 {
    checked.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
