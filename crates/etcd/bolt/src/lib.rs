//! The file format of [bbolt](https://github.com/etcd-io/bbolt), in which etcd keeps its data: a reader and a writer.
//!
//! A file is a sequence of pages. Buckets are B+trees of pages, whose keys are in the order of their bytes. One bucket, the root,
//! holds the others. All numbers are little-endian.
//!
//! | bytes | of a page |
//! |---|---|
//! | 8 | its id, which is its place in the file |
//! | 2 | 1 for a branch, 2 for a leaf, 4 for a meta page, 16 for the list of free pages |
//! | 2 | the number of elements |
//! | 4 | how many pages after it belong to it |
//! | 16 each | elements: where key and value are, counted from the element itself, and how long they are |
//! | … | keys and values |
//!
//! Pages 0 and 1 are meta pages: each names the root and has a checksum. The valid one with the higher transaction number is
//! current.
//!
//! [`Bolt`] reads a file that may be damaged, or crafted by an attacker: it checks each page, visits no page twice,
//! and holds one path of the tree in memory. [`Writer`] writes a file from its beginning to its end, so it can be streamed, and
//! holds a few pages in memory. The first page contains the length of the file, so the writer needs the [`Extent`] of each
//! bucket first.
//!
//! What must never live here: what the keys and values mean. `etcd/api` knows that.
//!
//! Open first: [`reader`], then [`writer`].

mod page;
pub mod reader;
pub mod writer;

pub use reader::{Bolt, BoltError, Bucket, Entry, ReadAt};
pub use writer::{Extent, PlanExceeded, Writer};
