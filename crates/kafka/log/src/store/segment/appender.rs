//! Buffered writes to the end of one file of a segment.

use quorate_engine::EngineError;

use crate::store::folder::{File, Folder};

pub(super) struct Appender {
    name: String,
    /// Whether the file must be there, once it has bytes.
    is_required: bool,
    /// None until the first write.
    pub(super) file: Option<File>,
    /// Where the buffer will be written.
    pub(super) position: u64,
    pub(super) buffer: Vec<u8>,
}

impl Appender {
    pub(super) fn new(name: String, is_required: bool, position: u64) -> Self {
        Appender { name, is_required, file: None, position, buffer: Vec::new() }
    }

    pub(super) fn write(&mut self, folder: &Folder) -> Result<(), EngineError> {
        if self.buffer.is_empty() { Ok(()) } else { self.write_with(folder, &[]) }
    }

    /// Writes the buffer and then `more`. After an error, the buffer holds both.
    pub(super) fn write_with(&mut self, folder: &Folder, more: &[u8]) -> Result<(), EngineError> {
        self.try_write(folder, more, 0).inspect_err(|_| self.buffer.extend_from_slice(more))
    }

    /// Writes the buffer, and leaves the next bytes of the file as they are. After an error, the appender must not be used.
    pub(super) fn write_with_hole(
        &mut self,
        folder: &Folder,
        hole_bytes: u64,
    ) -> Result<(), EngineError> {
        self.try_write(folder, &[], hole_bytes)
    }

    fn try_write(
        &mut self,
        folder: &Folder,
        more: &[u8],
        hole_bytes: u64,
    ) -> Result<(), EngineError> {
        let file = match &mut self.file {
            Some(file) => file,
            none if self.position == 0 || !self.is_required => {
                none.insert(folder.open_or_create(&self.name)?)
            }
            none => none.insert(folder.open(&self.name)?),
        };
        let buffer_end = self.position + self.buffer.len() as u64;
        let end = buffer_end + more.len() as u64 + hole_bytes;
        if hole_bytes > 0 {
            // This comes first, because XFS allocates space ahead of a write that extends a file.
            file.extend_to(end)?;
        }
        file.write_at(&self.buffer, self.position)?;
        if !more.is_empty() {
            file.write_at(more, buffer_end)?;
        }
        self.position = end;
        self.buffer.clear();
        Ok(())
    }
}
