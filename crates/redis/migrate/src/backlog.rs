//! The commands that were received and are not applied yet, on disk.
//!
//! A source closes the connection of a replica that does not read, and an import may take long. So one thread receives at the
//! speed of the source, and another one applies. The bytes between them are in temporary files, which go when they were read.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Condvar, Mutex};

use quorate_core::{ignore_poison, lock};

/// After how many bytes another file is begun.
const FILE_BYTES: u64 = 64 << 20;

/// A queue of bytes between two threads.
#[derive(Default)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    files: VecDeque<Segment>,
    is_closed: bool,
}

struct Segment {
    file: File,
    written: u64,
    read: u64,
}

impl Backlog {
    pub(crate) fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = lock(&self.state);
        if state.files.back().is_none_or(|last| last.written >= FILE_BYTES) {
            state.files.push_back(Segment { file: tempfile::tempfile()?, written: 0, read: 0 });
        }
        if let Some(last) = state.files.back_mut() {
            last.file.write_all_at(bytes, last.written)?;
            last.written += bytes.len() as u64;
        }
        self.changed.notify_one();
        Ok(())
    }

    /// Nothing more will be appended.
    pub(crate) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.changed.notify_one();
    }

    /// Whether all was read that is there now.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.state).is_empty()
    }
}

impl State {
    fn is_empty(&self) -> bool {
        self.files.front().is_none_or(|first| first.read == first.written)
    }
}

impl Read for &Backlog {
    /// Waits for bytes, unless the backlog is closed.
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let waited =
            self.changed.wait_while(lock(&self.state), |it| it.is_empty() && !it.is_closed);
        let mut state = ignore_poison(waited);
        let Some(first) = state.files.front_mut() else { return Ok(0) };
        let length = (first.written - first.read).min(bytes.len() as u64);
        first.file.read_exact_at(&mut bytes[..length as usize], first.read)?;
        first.read += length;
        if first.read == first.written && first.written >= FILE_BYTES {
            state.files.pop_front();
        }
        Ok(length as usize)
    }
}
