//! Reads a file that may be damaged, cut short, or crafted by an attacker.
//!
//! Only meta pages have checksums. So the reader checks the structure of all others: a page's id is its place in the file, its
//! elements lie within it and do not overlap, and keys rise throughout a bucket. A pass visits no page twice, so it always
//! ends. Memory is allocated only for bytes that the file has.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::{io, iter};

use bytes::{Buf, Bytes};
use thiserror::Error;

use crate::page::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEAD_BYTES, Head, IS_BUCKET, LEAF, MAGIC, META_BYTES,
    META_CHECKED_BYTES, VERSION, checksum,
};

/// The sizes that pages may have. bbolt takes that of the machine's memory pages, mostly 4096.
const PAGE_BYTES_MIN: u32 = 1 << 9;
const PAGE_BYTES_MAX: u32 = 1 << 24;
/// No tree is deeper: each branch has at least two children.
const DEPTH_MAX: usize = 64;

/// Why a file could not be read.
#[derive(Debug, Error)]
pub enum BoltError {
    /// The file has no valid meta page.
    #[error("it is no bbolt database: neither of its first two pages describes one")]
    NotBolt,
    /// The file ends early.
    #[error("it is cut short: page {page} is missing")]
    Truncated {
        /// The missing page.
        page: u64,
    },
    /// A page has content that no writer makes.
    #[error("page {page} is damaged: {why}")]
    Damaged {
        /// The page; 0 for a bucket that is stored within another page.
        page: u64,
        /// What is wrong.
        why: &'static str,
    },
    /// The system could not read the file.
    #[error("cannot read it: {0}")]
    Io(#[from] io::Error),
}

/// Bytes that can be read at any offset.
pub trait ReadAt {
    /// Fills the buffer with the bytes from `offset` on.
    ///
    /// # Errors
    /// If the source ends before the buffer is full, or the system fails.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl ReadAt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl ReadAt for [u8] {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        let wanted = rest.and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(wanted.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

impl<T: ReadAt + ?Sized> ReadAt for &T {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).read_at(buffer, offset)
    }
}

/// A bbolt database as of its last transaction.
#[derive(Debug)]
pub struct Bolt<R> {
    source: R,
    /// The length of the database within the source.
    bytes: u64,
    page_bytes: u64,
    root: u64,
}

/// A bucket, by the root of its tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket(PageLocation);

/// Where a page of a tree is.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PageLocation {
    /// The page of this id.
    Page(u64),
    /// A page that is stored in a value, as bbolt does with small buckets.
    Inline(Bytes),
}

/// A key of a bucket with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// Its value; empty for a bucket.
    pub value: Bytes,
    /// The bucket of this name, if it is one.
    pub bucket: Option<Bucket>,
}

impl<R: ReadAt> Bolt<R> {
    /// Opens the database in the first `bytes` bytes of a source.
    ///
    /// # Errors
    /// If it holds no database, or cannot be read.
    pub fn open(source: R, bytes: u64) -> Result<Self, BoltError> {
        let first = meta_at(&source, bytes, 0)?;
        // The second page begins where the first ends. If the first is damaged, its size is unknown, so each size is tried.
        let (smallest, largest) = match &first {
            Some(meta) => (meta.page_bytes, meta.page_bytes),
            None => (PAGE_BYTES_MIN, PAGE_BYTES_MAX),
        };
        let mut newest = first;
        let sizes = iter::successors(Some(smallest), |size| Some(size * 2));
        for size in sizes.take_while(|size| *size <= largest) {
            let second = meta_at(&source, bytes, size.into())?;
            if let Some(meta) = second.filter(|meta| meta.page_bytes == size) {
                if newest.as_ref().is_none_or(|newest| newest.transaction < meta.transaction) {
                    newest = Some(meta);
                }
                break;
            }
        }
        let Meta { page_bytes, root, .. } = newest.ok_or(BoltError::NotBolt)?;
        Ok(Bolt { source, bytes, page_bytes: page_bytes.into(), root })
    }

    /// The source, and the length of the database within it.
    pub fn source(&self) -> (&R, u64) {
        (&self.source, self.bytes)
    }

    /// The top-level buckets, in the order of their names.
    pub fn buckets(&self) -> Entries<'_, R> {
        self.entries(&Bucket(PageLocation::Page(self.root)))
    }

    /// The top-level bucket of this name, if there is one.
    ///
    /// # Errors
    /// As [`Entries`].
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket>, BoltError> {
        for entry in self.buckets() {
            let entry = entry?;
            if entry.key[..] == *name {
                return Ok(entry.bucket);
            }
        }
        Ok(None)
    }

    /// The entries of a bucket, in the order of their keys. Keys and values share the memory of their page.
    pub fn entries(&self, bucket: &Bucket) -> Entries<'_, R> {
        Entries {
            bolt: self,
            path: Vec::new(),
            visited: Visited::default(),
            last_key: Bytes::new(),
            next: Some(bucket.0.clone()),
        }
    }

    /// Reads a page, and those behind it that belong to it, up to the end of the last element.
    fn page(&self, id: u64, visited: &mut Visited) -> Result<Page, BoltError> {
        let truncated = BoltError::Truncated { page: id };
        let damaged = |why| BoltError::Damaged { page: id, why };
        let at = id.checked_mul(self.page_bytes).filter(|at| *at < self.bytes);
        let Some(at) = at else { return Err(truncated) };
        let left = self.bytes - at;
        if left < self.page_bytes {
            return Err(truncated);
        }
        let mut content = Vec::new();
        self.extend(&mut content, at, self.page_bytes)?;
        let head = Head::decode(content.first_chunk().ok_or(damaged("it has no head"))?);
        if head.id != id {
            return Err(damaged("it says that it is another page"));
        }
        let pages = u64::from(head.overflow) + 1;
        let run_bytes = pages.checked_mul(self.page_bytes).filter(|bytes| *bytes <= left);
        let Some(run_bytes) = run_bytes else { return Err(truncated) };
        visited.visit(id, pages, self.bytes / self.page_bytes).map_err(damaged)?;
        let table_bytes = (HEAD_BYTES + usize::from(head.count) * ELEMENT_BYTES) as u64;
        if table_bytes > run_bytes {
            return Err(damaged("it has more elements than room"));
        }
        self.extend(&mut content, at, table_bytes)?;
        let used = used_bytes(&content, head, run_bytes).map_err(damaged)?;
        self.extend(&mut content, at, used)?;
        Ok(Page { id, head, content: content.into(), next: 0 })
    }

    /// Reads on until `content` has the first `upto` bytes from `at` on.
    fn extend(&self, content: &mut Vec<u8>, at: u64, upto: u64) -> Result<(), BoltError> {
        let read = content.len();
        let upto = usize::try_from(upto).map_err(io::Error::other)?;
        if upto > read {
            content.try_reserve_exact(upto - read).map_err(io::Error::other)?;
            content.resize(upto, 0);
            self.source.read_at(&mut content[read..], at + read as u64)?;
        }
        Ok(())
    }
}

/// The content of a meta page.
struct Meta {
    page_bytes: u32,
    root: u64,
    /// The transaction that wrote it.
    transaction: u64,
}

/// The meta page at an offset, if there is a valid one.
fn meta_at(source: &impl ReadAt, bytes: u64, at: u64) -> Result<Option<Meta>, BoltError> {
    let mut page = [0; HEAD_BYTES + META_BYTES];
    if bytes < at + page.len() as u64 {
        return Ok(None);
    }
    source.read_at(&mut page, at)?;
    let (checked, mut sum) = page[HEAD_BYTES..].split_at(META_CHECKED_BYTES);
    let mut rest = checked;
    if rest.get_u32_le() != MAGIC
        || rest.get_u32_le() != VERSION
        || sum.get_u64_le() != checksum(checked)
    {
        return Ok(None);
    }
    let page_bytes = rest.get_u32_le();
    let is_size = (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes);
    if !is_size || !page_bytes.is_power_of_two() {
        return Ok(None);
    }
    let _flags = rest.get_u32_le();
    let root = rest.get_u64_le();
    let (_sequence, _free_list, _pages) = (rest.get_u64_le(), rest.get_u64_le(), rest.get_u64_le());
    Ok(Some(Meta { page_bytes, root, transaction: rest.get_u64_le() }))
}

/// The pages that a pass has visited, a bit each.
#[derive(Debug, Default)]
struct Visited(Vec<u64>);

impl Visited {
    /// Marks some pages as visited, of `all` that the file has.
    fn visit(&mut self, first: u64, pages: u64, all: u64) -> Result<(), &'static str> {
        if self.0.is_empty() {
            self.0.resize((all / 64 + 1) as usize, 0);
        }
        for page in first..first + pages {
            let (word, bit) = ((page / 64) as usize, 1 << (page % 64));
            let word = self.0.get_mut(word).ok_or("it is behind the end of the file")?;
            if *word & bit != 0 {
                return Err("the tree comes back to it");
            }
            *word |= bit;
        }
        Ok(())
    }
}

/// A page of a tree.
#[derive(Debug)]
struct Page {
    /// 0 for one that is stored within another.
    id: u64,
    head: Head,
    /// All bytes up to the end of the last element. They were checked.
    content: Bytes,
    /// The number of the next element to read.
    next: usize,
}

/// One element of a page: the offset of its key, and the lengths of key and value.
struct Element {
    flags: u32,
    start: usize,
    key_bytes: usize,
    value_bytes: usize,
    child: u64,
}

impl Element {
    /// Reads the element of this number from the table. Its offset and lengths are not checked.
    fn at(content: &[u8], is_leaf: bool, number: usize) -> Element {
        let place = HEAD_BYTES + number * ELEMENT_BYTES;
        let mut rest = &content[place..place + ELEMENT_BYTES];
        let flags = if is_leaf { rest.get_u32_le() } else { 0 };
        let start = place + rest.get_u32_le() as usize;
        let key_bytes = rest.get_u32_le() as usize;
        let (value_bytes, child) =
            if is_leaf { (rest.get_u32_le() as usize, 0) } else { (0, rest.get_u64_le()) };
        Element { flags, start, key_bytes, value_bytes, child }
    }
}

/// Checks the elements of a page by its table. Returns the end of the last element.
fn used_bytes(table: &[u8], head: Head, run_bytes: u64) -> Result<u64, &'static str> {
    let is_leaf = match head.kind {
        LEAF => true,
        BRANCH if head.count > 0 => false,
        BRANCH => return Err("it is a branch without children"),
        _ => return Err("it is neither a branch nor a leaf"),
    };
    let count = usize::from(head.count);
    let mut end = HEAD_BYTES + count * ELEMENT_BYTES;
    for number in 0..count {
        let element = Element::at(table, is_leaf, number);
        if element.start < end {
            return Err("two of its elements overlap");
        }
        // No overflow: each is less than 2³².
        end = element.start + element.key_bytes + element.value_bytes;
        if end as u64 > run_bytes {
            return Err("one of its elements reaches beyond it");
        }
    }
    Ok(end as u64)
}

impl Page {
    /// A page that is stored within a value.
    fn inline(content: Bytes) -> Result<Self, &'static str> {
        let head = Head::decode(content.first_chunk().ok_or("a bucket in it is cut short")?);
        if head.kind != LEAF {
            return Err("a bucket in it is no leaf");
        }
        if content.len() < HEAD_BYTES + usize::from(head.count) * ELEMENT_BYTES {
            return Err("a bucket in it is cut short");
        }
        used_bytes(&content, head, content.len() as u64)?;
        Ok(Page { id: 0, head, content, next: 0 })
    }

    fn take_element(&mut self) -> Option<Element> {
        if self.next == usize::from(self.head.count) {
            return None;
        }
        self.next += 1;
        Some(Element::at(&self.content, self.head.kind == LEAF, self.next - 1))
    }

    /// Reads an element of a leaf.
    fn entry(&self, element: &Element) -> Result<Entry, &'static str> {
        let Element { flags, start, key_bytes, value_bytes, .. } = *element;
        let key = self.content.slice(start..start + key_bytes);
        let mut value = self.content.slice(start + key_bytes..start + key_bytes + value_bytes);
        if flags & IS_BUCKET == 0 {
            return Ok(Entry { key, value, bucket: None });
        }
        if value.len() < BUCKET_BYTES {
            return Err("a bucket in it is cut short");
        }
        let root = value.get_u64_le();
        let _sequence = value.get_u64_le();
        let place = if root == 0 { PageLocation::Inline(value) } else { PageLocation::Page(root) };
        Ok(Entry { key, value: Bytes::new(), bucket: Some(Bucket(place)) })
    }
}

/// The entries of a bucket, in the order of their keys. After an error there is nothing more.
#[derive(Debug)]
pub struct Entries<'a, R> {
    bolt: &'a Bolt<R>,
    /// From the root to the leaf that is being read.
    path: Vec<Page>,
    visited: Visited,
    last_key: Bytes,
    /// The page to read next.
    next: Option<PageLocation>,
}

impl<R: ReadAt> Entries<'_, R> {
    fn step(&mut self) -> Result<Option<Entry>, BoltError> {
        loop {
            match self.next.take() {
                None => {}
                Some(PageLocation::Page(page)) if self.path.len() == DEPTH_MAX => {
                    return Err(BoltError::Damaged { page, why: "the tree is too deep" });
                }
                Some(PageLocation::Page(id)) => {
                    self.path.push(self.bolt.page(id, &mut self.visited)?)
                }
                Some(PageLocation::Inline(content)) => {
                    let page = Page::inline(content);
                    self.path.push(page.map_err(|why| BoltError::Damaged { page: 0, why })?);
                }
            }
            let Some(page) = self.path.last_mut() else { return Ok(None) };
            let Some(element) = page.take_element() else {
                self.path.pop();
                continue;
            };
            if page.head.kind == BRANCH {
                self.next = Some(PageLocation::Page(element.child));
                continue;
            }
            let damaged = |why| BoltError::Damaged { page: page.id, why };
            let entry = page.entry(&element).map_err(damaged)?;
            if entry.key <= self.last_key {
                return Err(damaged("its keys do not rise"));
            }
            self.last_key = entry.key.clone();
            return Ok(Some(entry));
        }
    }
}

impl<R: ReadAt> Iterator for Entries<'_, R> {
    type Item = Result<Entry, BoltError>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.step();
        if entry.is_err() {
            self.path.clear();
        }
        entry.transpose()
    }
}
