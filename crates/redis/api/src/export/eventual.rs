//! Writes the eventual keys as plain keys of the first database. Each is read at another moment.
//!
//! A large value is read in parts. The format wants its length first, so the parts wait in a temporary file.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::time::Duration;

use bytes::Bytes;
use quorate_rdb::write::{Shape, Writer};
use quorate_redis::command::Kind;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::{CHUNK_BYTES, ExportSink, elements, on_disk};
use crate::eventual::{CURSORS_FROM, EventualKeys};
use crate::resp::value::Value;

/// For how long a read is repeated that has failed, and how long it pauses before.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a large value is begun again because it was replaced while it was read.
const BEGINNINGS_MAX: usize = 5;

/// One key on its way into the file.
struct KeyExport<'a, 'b> {
    keys: &'a EventualKeys,
    key: Bytes,
    kind: Kind,
    file: &'a mut Writer,
    sink: &'a mut ExportSink<'b>,
}

/// A payload, the key's deadline, and the next cursor or 0.
type Part = (Bytes, Option<u64>, u32);

pub(super) async fn write(
    keys: &EventualKeys,
    file: &mut Writer,
    sink: &mut ExportSink<'_>,
) -> io::Result<()> {
    file.database(0);
    let mut next = Some(CURSORS_FROM);
    while let Some(cursor) = next {
        let page;
        (page, next) = keys.exported_keys(cursor).await.map_err(|reply| failed(&reply))?;
        for (key, kind) in page {
            KeyExport { keys, key, kind, file, sink }.run().await?;
        }
    }
    Ok(())
}

impl KeyExport<'_, '_> {
    async fn run(&mut self) -> io::Result<()> {
        for _ in 0..BEGINNINGS_MAX {
            let Some(first) = self.part(0).await? else { return Ok(()) };
            if let (payload, deadline, 0) = &first {
                let (kind, elements) = elements(payload)?;
                let mut shape = Shape::new(kind);
                shape.add(&elements);
                if !shape.is_empty() {
                    self.file.key(&self.key, *deadline, &shape);
                    self.file.part(&shape, &elements, true);
                }
                return self.send_if_due().await;
            }
            if self.large_value(first).await? {
                return Ok(());
            }
        }
        Err(io::Error::other("a large value is replaced faster than it can be read"))
    }

    /// Writes a value that has several parts. Returns false, and writes nothing, if it was deleted or replaced meanwhile.
    async fn large_value(
        &mut self,
        (mut payload, mut deadline, mut next): Part,
    ) -> io::Result<bool> {
        let mut shape = Shape::new(elements(&payload)?.0);
        let (mut spool, mut lengths) = (spawn_blocking(tempfile::tempfile).await??, Vec::new());
        loop {
            shape.add(&elements(&payload)?.1);
            lengths.push(payload.len());
            (spool, ()) = on_disk(spool, move |file| file.write_all(&payload)).await?;
            if next == 0 {
                break;
            }
            match self.part(next).await? {
                // A key that expires between its parts counts as replaced. Its first parts would else lose their deadline.
                Some(part) if part.1.is_some() == deadline.is_some() => {
                    (payload, deadline, next) = part;
                }
                _ => return Ok(false),
            }
        }
        if shape.is_empty() {
            return Ok(true);
        }
        self.file.key(&self.key, deadline, &shape);
        (spool, ()) = on_disk(spool, File::rewind).await?;
        for (place, length) in lengths.iter().enumerate() {
            let mut payload = vec![0; *length];
            let read = move |file: &mut File| file.read_exact(&mut payload).map(|()| payload);
            let (file, payload) = on_disk(spool, read).await?;
            spool = file;
            self.file.part(&shape, &elements(&payload)?.1, place + 1 == lengths.len());
            self.send_if_due().await?;
        }
        Ok(true)
    }

    /// None if the key is gone.
    async fn part(&mut self, from: u32) -> io::Result<Option<Part>> {
        let began = Instant::now();
        loop {
            match self.keys.exported_part(&self.key, self.kind, from).await {
                Ok(part) => return Ok(part),
                Err(reply) if began.elapsed() > RETRY_FOR => return Err(failed(&reply)),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn send_if_due(&mut self) -> io::Result<()> {
        if self.file.waiting() < CHUNK_BYTES {
            return Ok(());
        }
        self.sink.send(self.file.take()).await
    }
}

fn failed(reply: &Value) -> io::Error {
    io::Error::other(format!("eventual keys answer {reply:?}"))
}
