//! Writes a file from its beginning to its end, without going back.
//!
//! Keys come in order, and a tree is built from its leaves up. Each level holds the children of one branch, so a large bucket
//! takes little memory.
//!
//! The first page names the page of the root, which is written last. So the writer chooses the place of the root first: behind
//! the largest number of pages that the buckets can take. A leaf is a run of `LEAF_BYTES`, and only the last page of a run is
//! not full, so the estimate is close. Unused pages are attached to the last run before the root. bbolt frees them with that
//! run, so no page is lost.

use thiserror::Error;

use crate::page::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, FREE_LIST, HEAD_BYTES, Head, IS_BUCKET, LEAF, MAGIC, META,
    META_CHECKED_BYTES, VERSION, checksum,
};

/// The size of a page. Readers take it from the file, so it need not be that of their machine.
const PAGE_BYTES: usize = 4096;
/// A leaf is written once it has this many bytes. With elements of 17 bytes it has fewer than the 65,535 that fit.
const LEAF_BYTES: usize = 64 * PAGE_BYTES;
/// A branch has this many children, or one more. With keys of 18 bytes it takes a page.
const CHILDREN: usize = 118;
/// Two meta pages, and the list of free pages.
const FIRST_PAGES: u64 = 3;
/// The most unused pages that are written at a time.
const FILLER_PAGES: u64 = 16;

/// The size of a bucket's content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    bytes: u64,
    key_bytes_max: usize,
}

impl Extent {
    /// Counts one key with its value. The order does not matter.
    pub fn add(&mut self, key_bytes: usize, value_bytes: usize) {
        self.bytes += (ELEMENT_BYTES + key_bytes + value_bytes) as u64;
        self.key_bytes_max = self.key_bytes_max.max(key_bytes);
    }

    /// The most pages that its tree can take.
    fn pages_max(&self) -> u64 {
        // Each leaf but the last has at least LEAF_BYTES. In each leaf, one page is not full.
        let leaves = self.bytes / LEAF_BYTES as u64 + 1;
        let mut pages = (self.bytes + leaves * HEAD_BYTES as u64) / PAGE_BYTES as u64 + leaves;
        let branch_bytes = HEAD_BYTES + (CHILDREN + 1) * (ELEMENT_BYTES + self.key_bytes_max);
        let branch_pages = branch_bytes.div_ceil(PAGE_BYTES) as u64;
        let mut nodes = leaves;
        while nodes > 1 {
            nodes = nodes / CHILDREN as u64 + 1;
            pages += nodes * branch_pages;
        }
        pages
    }
}

impl FromIterator<(usize, usize)> for Extent {
    /// The extent of keys and values of these lengths.
    fn from_iter<I: IntoIterator<Item = (usize, usize)>>(lengths: I) -> Self {
        let mut extent = Extent::default();
        lengths.into_iter().for_each(|(key_bytes, value_bytes)| extent.add(key_bytes, value_bytes));
        extent
    }
}

/// The buckets hold more than their extents, so the root has no place.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("a bucket holds more than was planned for")]
pub struct PlanExceeded;

/// Writes a file.
///
/// Write one bucket after the other: call [`Writer::add`] for each key, then [`Writer::end_bucket`]. [`Writer::take`] returns
/// the bytes that are ready, at any time. [`Writer::finish`] writes the end.
#[derive(Debug)]
pub struct Writer {
    /// Bytes that are ready.
    out: Vec<u8>,
    /// The first page of the next run.
    next_page: u64,
    /// The page of the root.
    root: u64,
    /// The last run. It is written late, since the unused pages may be attached to it.
    last: Option<Run>,
    leaf: Node,
    /// The children of the unfinished branch on each level, from the lowest up.
    branches: Vec<Vec<Child>>,
    /// Each bucket with the page of its root.
    buckets: Vec<(Vec<u8>, u64)>,
    is_over: bool,
}

#[derive(Debug)]
struct Child {
    first_key: Vec<u8>,
    page: u64,
}

/// A page with those that belong to it. The header is still empty.
#[derive(Debug)]
struct Run {
    id: u64,
    kind: u16,
    count: u16,
    content: Vec<u8>,
}

/// An unfinished leaf or branch.
#[derive(Debug, Default)]
struct Node {
    /// Of each element its flags, the length of its key, and the length of its value or its child.
    elements: Vec<(u32, u32, u64)>,
    /// All keys and values.
    data: Vec<u8>,
}

impl Node {
    fn add_leaf(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        self.elements.push((flags, length(key), length(value).into()));
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    fn add_child(&mut self, child: &Child) {
        self.elements.push((0, length(&child.first_key), child.page));
        self.data.extend_from_slice(&child.first_key);
    }

    fn bytes(&self) -> usize {
        HEAD_BYTES + self.elements.len() * ELEMENT_BYTES + self.data.len()
    }

    /// The first key; empty if there is none.
    fn first_key(&self) -> &[u8] {
        self.elements.first().map_or(&[], |(_, key, _)| &self.data[..*key as usize])
    }

    /// Encodes it as a page, with room for the header, and clears it. Also returns the number of elements.
    fn page(&mut self, kind: u16) -> (u16, Vec<u8>) {
        let count = u16::try_from(self.elements.len()).expect("a page has too many elements");
        let mut content = Vec::with_capacity(self.bytes().next_multiple_of(PAGE_BYTES));
        content.resize(HEAD_BYTES, 0);
        let mut data_at = HEAD_BYTES + self.elements.len() * ELEMENT_BYTES;
        for (flags, key_bytes, more) in self.elements.drain(..) {
            let from_here = u32::try_from(data_at - content.len()).expect("a page is too long");
            if kind == LEAF {
                content.extend_from_slice(&flags.to_le_bytes());
                content.extend_from_slice(&from_here.to_le_bytes());
                content.extend_from_slice(&key_bytes.to_le_bytes());
                content.extend_from_slice(&(more as u32).to_le_bytes());
                data_at += more as usize;
            } else {
                content.extend_from_slice(&from_here.to_le_bytes());
                content.extend_from_slice(&key_bytes.to_le_bytes());
                content.extend_from_slice(&more.to_le_bytes());
            }
            data_at += key_bytes as usize;
        }
        content.append(&mut self.data);
        (count, content)
    }
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("a key or a value is longer than bbolt can say")
}

impl Writer {
    /// Begins a file for buckets of these extents, in any order.
    pub fn new<'a>(buckets: impl IntoIterator<Item = &'a Extent>) -> Self {
        let pages: u64 = buckets.into_iter().map(Extent::pages_max).sum();
        let mut writer = Writer {
            out: Vec::new(),
            next_page: FIRST_PAGES,
            root: FIRST_PAGES + pages,
            last: None,
            leaf: Node::default(),
            branches: Vec::new(),
            buckets: Vec::new(),
            is_over: false,
        };
        for id in 0..2 {
            writer
                .write_page(Head { id, kind: META, count: 0, overflow: 0 }, &meta(id, writer.root));
        }
        writer.write_page(Head { id: 2, kind: FREE_LIST, count: 0, overflow: 0 }, &[]);
        writer
    }

    /// The length of the complete file.
    pub fn file_bytes(&self) -> u64 {
        (self.root + 1) * PAGE_BYTES as u64
    }

    /// Takes the bytes that are ready.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }

    /// The number of bytes that are ready.
    pub fn ready_bytes(&self) -> usize {
        self.out.len()
    }

    /// Adds a key to the current bucket. Keys must come in order.
    ///
    /// # Panics
    /// If the key is empty.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        assert!(!key.is_empty(), "a key is empty");
        self.leaf.add_leaf(0, key, value);
        if self.leaf.bytes() >= LEAF_BYTES {
            self.end_leaf();
        }
    }

    /// Ends the current bucket and names it.
    pub fn end_bucket(&mut self, name: &[u8]) {
        let is_empty = self.branches.is_empty();
        if is_empty || !self.leaf.elements.is_empty() {
            self.end_leaf();
        }
        let mut level = 0;
        let root = loop {
            let children = std::mem::take(&mut self.branches[level]);
            if let ([only], true) = (&children[..], level + 1 == self.branches.len()) {
                break only.page;
            }
            self.end_branch(level, &children);
            level += 1;
        };
        self.branches.clear();
        self.buckets.push((name.to_vec(), root));
    }

    /// Writes a part of the end of the file, after the last bucket. Returns whether the file is complete.
    ///
    /// # Errors
    /// If the buckets were larger than their extents.
    pub fn finish(&mut self) -> Result<bool, PlanExceeded> {
        if self.is_over {
            return Ok(true);
        }
        let left = self.root.checked_sub(self.next_page).ok_or(PlanExceeded)?;
        if let Some(last) = self.last.take() {
            let own = last.content.len().div_ceil(PAGE_BYTES) as u64;
            self.write_run(last, u32::try_from(own - 1 + left).map_err(|_| PlanExceeded)?);
        }
        if left > 0 {
            let filled = left.min(FILLER_PAGES);
            self.out.resize(self.out.len() + filled as usize * PAGE_BYTES, 0);
            self.next_page += filled;
            return Ok(false);
        }
        self.buckets.sort();
        let mut names = Node::default();
        for (name, root) in &self.buckets {
            let mut bucket = [0; BUCKET_BYTES];
            bucket[..8].copy_from_slice(&root.to_le_bytes());
            names.add_leaf(IS_BUCKET, name, &bucket);
        }
        if names.bytes() > PAGE_BYTES {
            return Err(PlanExceeded);
        }
        let (count, content) = names.page(LEAF);
        self.write_run(Run { id: self.root, kind: LEAF, count, content }, 0);
        self.is_over = true;
        Ok(true)
    }

    fn end_leaf(&mut self) {
        let first_key = self.leaf.first_key().to_vec();
        let (count, content) = self.leaf.page(LEAF);
        let page = self.place(LEAF, count, content);
        self.add_child(0, Child { first_key, page });
    }

    fn add_child(&mut self, level: usize, child: Child) {
        if self.branches.len() == level {
            self.branches.push(Vec::new());
        }
        let children = &mut self.branches[level];
        children.push(child);
        // Two are kept back: the last branch of a level needs at least two children.
        if children.len() == CHILDREN + 2 {
            let rest = children.split_off(CHILDREN);
            let full = std::mem::replace(children, rest);
            self.end_branch(level, &full);
        }
    }

    fn end_branch(&mut self, level: usize, children: &[Child]) {
        let mut node = Node::default();
        children.iter().for_each(|child| node.add_child(child));
        let first_key = node.first_key().to_vec();
        let (count, content) = node.page(BRANCH);
        let page = self.place(BRANCH, count, content);
        self.add_child(level + 1, Child { first_key, page });
    }

    /// Gives a run its page, and writes the run before it.
    fn place(&mut self, kind: u16, count: u16, content: Vec<u8>) -> u64 {
        let id = self.next_page;
        let pages = content.len().div_ceil(PAGE_BYTES);
        self.next_page += pages as u64;
        if let Some(before) = self.last.replace(Run { id, kind, count, content }) {
            let overflow = before.content.len().div_ceil(PAGE_BYTES) - 1;
            self.write_run(before, u32::try_from(overflow).expect("a page is too long"));
        }
        id
    }

    fn write_run(&mut self, run: Run, overflow: u32) {
        let Run { id, kind, count, mut content } = run;
        content[..HEAD_BYTES].copy_from_slice(&Head { id, kind, count, overflow }.encode());
        content.resize(content.len().next_multiple_of(PAGE_BYTES), 0);
        if self.out.is_empty() {
            self.out = content;
        } else {
            self.out.append(&mut content);
        }
    }

    fn write_page(&mut self, head: Head, content: &[u8]) {
        let end = self.out.len() + PAGE_BYTES;
        self.out.extend_from_slice(&head.encode());
        self.out.extend_from_slice(content);
        self.out.resize(end, 0);
    }
}

/// The content of a meta page.
fn meta(transaction: u64, root: u64) -> Vec<u8> {
    let mut meta = Vec::with_capacity(META_CHECKED_BYTES + 8);
    for number in [MAGIC, VERSION, PAGE_BYTES as u32, 0] {
        meta.extend_from_slice(&number.to_le_bytes());
    }
    let (sequence, free_list, pages) = (0, 2, root + 1);
    for number in [root, sequence, free_list, pages, transaction] {
        meta.extend_from_slice(&u64::to_le_bytes(number));
    }
    let sum = checksum(&meta);
    meta.extend_from_slice(&sum.to_le_bytes());
    meta
}
