//! Finds the data blocks of a table, by the table's index. Like `tables`, this depends on the library's layout.

use std::fs::File;
use std::io::{BufReader, Seek, SeekFrom};
use std::ops::Range;

use bytes::Bytes;
use lsm_tree::coding::Decode;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Checksum, CompressionType, SeqNo, Slice, Table};

use super::fault;

/// One data block of a table. A long value ends its block, so the last key tends to be the one that takes the space.
pub(super) struct DataBlock {
    pub(super) last_key: Bytes,
    pub(super) bytes: u64,
}

/// The data blocks at these offsets, which must not fall. It bypasses the block cache.
pub(super) fn blocks_at(table: &Table, offsets: &[u64]) -> lsm_tree::Result<Vec<DataBlock>> {
    let file = File::open(&*table.path)?;
    let read = |handle| read_index(&file, table, handle);
    let top = read(table.regions.tli)?;
    let (partitions, mut leaf) = match table.regions.index {
        Some(_) => (top, Vec::new()),
        None => (Vec::new(), top),
    };
    let mut rest = &partitions[..];
    let mut blocks = Vec::with_capacity(offsets.len());
    for &offset in offsets {
        let is_before =
            |block: &KeyedBlockHandle| *block.offset() + u64::from(block.size()) <= offset;
        // A binary search for the first partition that ends behind the offset.
        let (mut low, mut high) =
            (0, if leaf.last().is_none_or(is_before) { rest.len() } else { 0 });
        let mut used = 0;
        while low < high {
            let middle = low.midpoint(high);
            let partition = read(rest[middle].clone().into_inner())?;
            if partition.last().is_none_or(is_before) {
                low = middle + 1;
            } else {
                (leaf, high, used) = (partition, middle, middle + 1);
            }
        }
        rest = &rest[used..];
        blocks.extend(leaf.get(leaf.partition_point(is_before)).map(|block| DataBlock {
            last_key: Bytes::copy_from_slice(block.end_key()),
            bytes: block.size().into(),
        }));
    }
    Ok(blocks)
}

/// The last key of the first data block that ends at or behind a key. If that part of the index is damaged, the last key of
/// the part.
pub(super) fn end_of_block(table: &Table, key: &[u8]) -> lsm_tree::Result<Option<Bytes>> {
    let file = File::open(&*table.path)?;
    let find = |handle| -> lsm_tree::Result<Option<KeyedBlockHandle>> {
        Ok(read_index(&file, table, handle)?.into_iter().find(|block| block.end_key()[..] >= *key))
    };
    let Some(mut block) = find(table.regions.tli)? else { return Ok(None) };
    if table.regions.index.is_some() {
        match find(block.clone().into_inner()) {
            Ok(Some(leaf)) => block = leaf,
            Err(error) if !fault::of_tables(&error, "read", &table.path).is_damage() => {
                return Err(error);
            }
            Ok(None) | Err(_) => {}
        }
    }
    Ok(Some(Bytes::copy_from_slice(block.end_key())))
}

/// The part of a table's size that belongs to the data blocks which end in some ranges.
pub(super) fn bytes_in(table: &Table, ranges: &[&Range<Bytes>]) -> lsm_tree::Result<u64> {
    let file = File::open(&*table.path)?;
    let top = read_index(&file, table, table.regions.tli)?;
    let place = |blocks: &[KeyedBlockHandle], key: &[u8]| {
        blocks.partition_point(|block| block.end_key()[..] < *key).min(blocks.len() - 1)
    };
    // Where the blocks end whose keys are all before a key.
    let offset_of = |key: &[u8]| -> lsm_tree::Result<u64> {
        let mut block = top[place(&top, key)].clone();
        if table.regions.index.is_some() {
            let leaf = read_index(&file, table, block.into_inner())?;
            block = leaf[place(&leaf, key)].clone();
        }
        Ok(*block.offset() + if block.end_key()[..] < *key { block.size().into() } else { 0 })
    };
    let all = offset_of(&[table.metadata.key_range.max(), &[0][..]].concat())?;
    let mut inside = 0;
    for range in ranges {
        inside += offset_of(&range.end)?.saturating_sub(offset_of(&range.start)?);
    }
    let bytes = u128::from(table.metadata.file_size) * u128::from(inside.min(all));
    Ok((bytes / u128::from(all.max(1))) as u64)
}

/// The size of all data blocks before compression.
pub(super) fn decompressed_bytes(table: &Table) -> lsm_tree::Result<u64> {
    let file = File::open(&*table.path)?;
    let block = Block::from_file(&file, table.regions.metadata, CompressionType::None)?;
    let found = lsm_tree::table::DataBlock::new(block).point_read(b"user_data_size", SeqNo::MAX);
    let bytes = found.and_then(|it| it.value.first_chunk().copied());
    Ok(bytes.map_or(table.metadata.file_size, u64::from_le_bytes))
}

/// The sizes before compression of the data blocks that take at least `stored_min` bytes in the file.
pub(super) fn large_blocks(table: &Table, stored_min: u32) -> lsm_tree::Result<Vec<u64>> {
    let file = File::open(&*table.path)?;
    let mut headers = BufReader::with_capacity(Header::serialized_len(), &file);
    let mut sizes = Vec::new();
    for entry in read_index(&file, table, table.regions.tli)? {
        let blocks = match table.regions.index {
            Some(_) => read_index(&file, table, entry.into_inner())?,
            None => vec![entry],
        };
        for block in blocks.iter().filter(|block| block.size() >= stored_min) {
            headers.seek(SeekFrom::Start(*block.offset()))?;
            sizes.push(u64::from(Header::decode_from(&mut headers)?.uncompressed_length));
        }
    }
    Ok(sizes)
}

/// Removes a table's blocks from the block cache.
///
/// The cache has no call for that. But it refuses a block that exceeds its capacity, and then drops the one of the same name.
pub(super) fn evict_blocks(table: &Table, tree_id: u64) -> lsm_tree::Result<()> {
    let header = Header {
        block_type: BlockType::Data,
        checksum: Checksum::from_raw(0),
        data_length: 0,
        uncompressed_length: u32::MAX,
    };
    let evict = |offset| {
        let oversized = Block { header, data: Slice::empty() };
        table.cache.insert_block((tree_id, table.id()).into(), offset, oversized);
    };
    let (file, regions) = (File::open(&*table.path)?, &table.regions);
    let evict_listed = |index| -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
        let listed = read_index(&file, table, index)?;
        listed.iter().for_each(|block| evict(block.offset()));
        Ok(listed)
    };
    regions.filter.iter().chain([&regions.tli]).for_each(|block| evict(block.offset()));
    if let Some(filter_index) = regions.filter_tli {
        evict_listed(filter_index)?;
    }
    for block in evict_listed(regions.tli)? {
        if regions.index.is_some() {
            evict_listed(block.into_inner())?;
        }
    }
    Ok(())
}

fn read_index(
    file: &File,
    table: &Table,
    handle: BlockHandle,
) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let block = Block::from_file(file, handle, table.metadata.index_block_compression)?;
    let index = IndexBlock::new(block);
    Ok(index.iter().map(|item| item.materialize(index.as_slice())).collect())
}
