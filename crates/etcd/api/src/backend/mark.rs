//! The mark of a file in which other data follows etcd's database.
//!
//! It lies in the unused part of the first page, so a file that is cut short anywhere still shows that it had more. bbolt
//! does not read those bytes, and clears them when it writes the page. So the data file of an etcd that was restored from it
//! has no mark.

use std::io;

use quorate_bolt::ReadAt;

const OFFSET: usize = 256;
/// The length of the database follows in 8 bytes, the lowest first.
const MARK: &[u8; 16] = b"quorate appendix";

/// Marks the first pages of a database that has so many bytes.
pub(crate) fn mark(first_pages: &mut [u8], database_bytes: u64) {
    let mark = [&MARK[..], &database_bytes.to_le_bytes()].concat();
    first_pages[OFFSET..][..mark.len()].copy_from_slice(&mark);
}

/// Where the appendix of a file begins, if it has one.
///
/// # Errors
/// If the file cannot be read.
pub fn appendix_offset(file: &impl ReadAt) -> io::Result<Option<u64>> {
    let mut found = [0; MARK.len() + size_of::<u64>()];
    match file.read_at(&mut found, OFFSET as u64) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        outcome => outcome?,
    }
    Ok(found.strip_prefix(MARK).and_then(|rest| rest.try_into().ok()).map(u64::from_le_bytes))
}
