//! The four compressions.
//!
//! Decompression is as strict as the strictest consumer: a stored batch that one client cannot read would stop that client at
//! its offset. So there must be exactly one complete stream, and nothing after it.

use std::borrow::Cow;
use std::io::{self, Read, Write};
use std::panic::catch_unwind;

use lz4_flex::frame::{BlockSize, FrameInfo};
use ruzstd::decoding::{BlockDecodingStrategy, StreamingDecoder};
use ruzstd::encoding::CompressionLevel;

use super::BatchError;

/// The most that the records of a compressed batch may take. Decompression needs up to four times as much while it runs.
///
/// Stored batches are read under this limit too, so it may rise but never fall.
pub const INFLATED_BYTES_MAX: usize = 100 << 20;
/// The same for a new batch, unless its topic is for large batches. Members below feature level 18 read no more.
pub const USUAL_INFLATED_BYTES_MAX: usize = 32 << 20;

/// The level of gzip, unless a topic sets another.
pub(super) const GZIP_LEVEL: u32 = 6;

const UNREADABLE: BatchError = BatchError::Invalid("its records cannot be decompressed");

/// How a batch's records are compressed. The numbers are those of the batch's attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    #[default]
    None = 0,
    /// One gzip member.
    Gzip = 1,
    /// One raw block, or the framing of the Java library.
    Snappy = 2,
    /// One frame of independent blocks.
    Lz4 = 3,
    /// One frame.
    Zstd = 4,
}

impl Compression {
    /// All compressions.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    pub(super) const fn from_code(code: i16) -> Result<Self, BatchError> {
        match code {
            0..=4 => Ok(Self::ALL[code as usize]),
            _ => Err(BatchError::Invalid("its compression is unknown")),
        }
    }

    pub(super) fn decompress(
        self,
        input: &[u8],
        bytes_max: usize,
    ) -> Result<Cow<'_, [u8]>, BatchError> {
        match self {
            Self::None => return Ok(Cow::Borrowed(input)),
            Self::Gzip => gzip(input, bytes_max),
            Self::Snappy => snappy(input, bytes_max),
            Self::Lz4 => lz4(input, bytes_max),
            Self::Zstd => zstd(input, bytes_max),
        }
        .map(Cow::Owned)
    }

    /// The codec that a value of `compression.type` demands; none for `producer`.
    pub fn of_config(value: &str) -> Option<Self> {
        let names = ["uncompressed", "gzip", "snappy", "lz4", "zstd"];
        Self::ALL.into_iter().find(|it| names[*it as usize] == value)
    }

    /// Appends the compressed `input` to `output`.
    pub(super) fn compress(
        self,
        input: &[u8],
        gzip_level: u32,
        output: &mut Vec<u8>,
    ) -> io::Result<()> {
        match self {
            Self::None => output.extend_from_slice(input),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(output, flate2::Compression::new(gzip_level));
                encoder.write_all(input)?;
                encoder.finish()?;
            }
            Self::Snappy => output.extend(snap::raw::Encoder::new().compress_vec(input)?),
            Self::Lz4 => {
                let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, output);
                encoder.write_all(input)?;
                encoder.finish()?;
            }
            Self::Zstd => output.extend(zstd_frame(input).ok_or(io::ErrorKind::InvalidData)?),
        }
        Ok(())
    }
}

/// A zstd frame that is known to hold `input`.
///
/// The library's encoder panics if all literals of a block are equal. After a block that it has stored raw, it may also refer
/// to a Huffman table that is not in the frame. Neither may cost a record, so the frame is read back.
fn zstd_frame(input: &[u8]) -> Option<Vec<u8>> {
    let encode = || ruzstd::encoding::compress_to_vec(input, CompressionLevel::Fastest);
    let frame = catch_unwind(encode).ok()?;
    let (mut decoder, mut buffer) = (StreamingDecoder::new(&frame[..]).ok()?, [0; 8 << 10]);
    let begins_alike = input.chunks(buffer.len()).all(|expected| {
        let found = &mut buffer[..expected.len()];
        decoder.read_exact(found).is_ok() && *found == *expected
    });
    let is_equal = begins_alike && decoder.read(&mut buffer).is_ok_and(|count| count == 0);
    drop(decoder);
    is_equal.then_some(frame)
}

fn read_limited(decoder: impl Read, bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    let mut limited = decoder.take(bytes_max as u64 + 1);
    let mut output = Vec::new();
    limited.read_to_end(&mut output).map_err(|_| UNREADABLE)?;
    if output.len() > bytes_max { Err(BatchError::InflatesTooFar) } else { Ok(output) }
}

fn gzip(mut input: &[u8], bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    let output = read_limited(flate2::bufread::GzDecoder::new(&mut input), bytes_max)?;
    if input.is_empty() { Ok(output) } else { Err(UNREADABLE) }
}

fn lz4(input: &[u8], bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    const INDEPENDENT_BLOCKS: u8 = 1 << 5;
    // The library takes the end of the input for the end of a frame. With these bytes after it, a frame must end by itself.
    const GUARD: &[u8] = &[0xff; 4];
    if !matches!(input, [0x04, 0x22, 0x4d, 0x18, flags, ..] if flags & INDEPENDENT_BLOCKS != 0) {
        return Err(UNREADABLE);
    }
    let mut guarded = input.chain(GUARD);
    let output = read_limited(lz4_flex::frame::FrameDecoder::new(&mut guarded), bytes_max)?;
    let (rest, guard) = guarded.into_inner();
    if rest.is_empty() && guard == GUARD { Ok(output) } else { Err(UNREADABLE) }
}

fn zstd(mut input: &[u8], bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    // The library reports an absent content size as 0, so the frame's descriptor must tell the two apart.
    let declares_size = input.get(4).is_some_and(|descriptor| descriptor & 0xe0 != 0);
    // A new decoder grows its buffer with the output, whatever window the frame declares.
    let mut decoder = ruzstd::decoding::FrameDecoder::new();
    decoder.init(&mut input).map_err(|_| UNREADABLE)?;
    let strategy = BlockDecodingStrategy::UptoBytes(bytes_max + 1);
    let finished = decoder.decode_blocks(&mut input, strategy).map_err(|_| UNREADABLE)?;
    if !finished || decoder.can_collect() > bytes_max {
        return Err(BatchError::InflatesTooFar);
    }
    let output = decoder.collect().unwrap_or_default();
    let checksum = decoder.get_checksum_from_data();
    let checksum_fits = checksum.is_none() || checksum == decoder.get_calculated_checksum();
    let size_fits = !declares_size || decoder.content_size() == output.len() as u64;
    if input.is_empty() && checksum_fits && size_fits { Ok(output) } else { Err(UNREADABLE) }
}

fn snappy(input: &[u8], bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    let mut output = Vec::new();
    let Some(framed) = input.strip_prefix(b"\x82SNAPPY\0") else {
        return snappy_block(input, &mut output, bytes_max).map(|()| output);
    };
    // Two version numbers precede the blocks. Consumers know no others.
    let mut blocks = framed.strip_prefix(b"\0\0\0\x01\0\0\0\x01").ok_or(UNREADABLE)?;
    while !blocks.is_empty() {
        let (length, rest) = blocks.split_first_chunk().ok_or(UNREADABLE)?;
        let (block, rest) =
            rest.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(UNREADABLE)?;
        snappy_block(block, &mut output, bytes_max)?;
        blocks = rest;
    }
    Ok(output)
}

fn snappy_block(block: &[u8], output: &mut Vec<u8>, bytes_max: usize) -> Result<(), BatchError> {
    // Snappy's densest element gives 64 bytes for 3, so a larger claim is false and gets no memory.
    const RATIO_MAX: usize = 22;
    let length = snap::raw::decompress_len(block).map_err(|_| UNREADABLE)?;
    let start = output.len();
    if length / RATIO_MAX > block.len() {
        return Err(UNREADABLE);
    }
    if length > bytes_max - start {
        return Err(BatchError::InflatesTooFar);
    }
    output.resize(start + length, 0);
    snap::raw::Decoder::new()
        .decompress(block, &mut output[start..])
        .map(drop)
        .map_err(|_| UNREADABLE)
}
