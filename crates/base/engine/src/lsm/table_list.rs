//! Writes the list of tables with which a tree opens. The library has no way to begin a tree with given levels, so this file
//! knows its format. Like `tables`, it depends on the pinned version.
//!
//! The list is a row of named sections, a table of contents, and a trailer. All numbers are little-endian.

use std::path::Path;
use std::{fs, io};

use bytes::BufMut;
use lsm_tree::Table;
use xxhash_rust::xxh3::xxh3_128;

/// The number of the list. The library counts on from it.
const VERSION: u64 = 1;
/// The library's number for the only kind of checksum.
const XXH3: u8 = 0;

/// Lists the runs of each level in the directory of a new tree. Nothing is synced: the tree's next change replaces both files.
pub(super) fn write(tree: &Path, levels: &[Vec<Vec<Table>>]) -> io::Result<()> {
    let list = in_sections(&[
        ("format_version", &[3]),
        ("tree_type", &[0]),
        ("level_count", &[levels.len() as u8]),
        ("filter_hash_type", &[XXH3]),
        ("tables", &tables(levels)),
        ("blob_files", &[0; 4]),
        ("blob_gc_stats", &[0; 4]),
    ]);
    fs::write(tree.join(format!("v{VERSION}")), &list)?;
    let current = [&VERSION.to_le_bytes()[..], &xxh3_128(&list).to_le_bytes(), &[XXH3]];
    fs::write(tree.join("current"), current.concat())
}

fn tables(levels: &[Vec<Vec<Table>>]) -> Vec<u8> {
    let mut section = vec![levels.len() as u8];
    for runs in levels {
        section.put_u8(runs.len() as u8);
        for run in runs {
            section.put_u32_le(run.len() as u32);
            for table in run {
                section.put_u64_le(table.id());
                section.put_u8(XXH3);
                section.put_u128_le(table.checksum().into_u128());
                section.put_u64_le(table.global_seqno());
            }
        }
    }
    section
}

fn in_sections(sections: &[(&str, &[u8])]) -> Vec<u8> {
    let (mut file, mut contents) = (Vec::new(), b"TOC!".to_vec());
    contents.put_u32_le(sections.len() as u32);
    for (name, bytes) in sections {
        contents.put_u64_le(file.len() as u64);
        contents.put_u64_le(bytes.len() as u64);
        contents.put_u16_le(name.len() as u16);
        contents.put_slice(name.as_bytes());
        file.put_slice(bytes);
    }
    let contents_at = file.len() as u64;
    file.put_slice(&contents);
    file.put_slice(b"SFA!\x01");
    file.put_u8(XXH3);
    file.put_u128_le(xxh3_128(&contents));
    file.put_u64_le(contents_at);
    file.put_u64_le(contents.len() as u64);
    file
}
