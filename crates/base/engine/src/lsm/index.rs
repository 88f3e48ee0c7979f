//! Finds the key at a byte offset of a table, by the table's index. Like `tables`, this depends on the library's layout.

use std::fs::File;

use bytes::Bytes;
use lsm_tree::Table;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};

/// One data block of a table. A long value ends its block, so the last key tends to be the one that takes the space.
pub(super) struct DataBlock {
    pub(super) last_key: Bytes,
    pub(super) bytes: u64,
}

/// The data blocks at these offsets, which must not fall. It bypasses the block cache.
pub(super) fn blocks_at(table: &Table, offsets: &[u64]) -> lsm_tree::Result<Vec<DataBlock>> {
    let file = File::open(&*table.path)?;
    let read = |handle: BlockHandle| -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
        let block = Block::from_file(&file, handle, table.metadata.index_block_compression)?;
        let index = IndexBlock::new(block);
        Ok(index.iter().map(|item| item.materialize(index.as_slice())).collect())
    };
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
