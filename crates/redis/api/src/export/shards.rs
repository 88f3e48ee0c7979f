//! Writes the functions and the keys of a cut. Everything here blocks.
//!
//! A large value is read in parts. The format wants its length first, so it is read twice.

use std::io;

use bytes::Bytes;
use quorate_rdb::write::{Shape, Writer};
use quorate_rdb::{Element, Kind};
use quorate_redis::command::{self, Scan};
use quorate_redis::database::Database;
use quorate_redis::dump::Dump;
use quorate_redis::script::Script;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Reply};
use quorate_redis_duties::{CutShard, ExportCut};
use tokio::sync::mpsc::Sender;

use super::{CHUNK_BYTES, ReplicaFile, elements};
use crate::scripting::functions;

/// How many keys are listed together.
const KEYS_TOGETHER: u32 = 500;

/// One database in one shard.
#[derive(Clone, Copy)]
struct Section<'a> {
    shard: &'a CutShard,
    database: Database,
    chunks: &'a Sender<Vec<u8>>,
}

/// A shard's reply to [`Dump::Part`].
struct Part {
    deadline: Option<u64>,
    kind: Kind,
    elements: Vec<Element>,
    next: Option<Bytes>,
}

/// Sends the file in chunks, and returns it without its end. It fails soon after the receiver is dropped.
pub(super) fn write(
    cut: &ExportCut,
    replica: Option<ReplicaFile>,
    chunks: Sender<Vec<u8>>,
) -> io::Result<Writer> {
    let section = |database, shard| Section { shard, database, chunks: &chunks };
    let sections = || {
        Database::all().flat_map(|database| cut.shards.iter().map(move |it| section(database, it)))
    };
    // A field that expires decides on the version of the file, which is in its first bytes.
    let mut has_deadlines = false;
    for section in sections().filter(|_| replica.is_none()) {
        has_deadlines = has_deadlines || section.has_field_deadline()?;
    }
    let mut file = Writer::new(has_deadlines);
    if let Some(ReplicaFile { dialect, last_database }) = replica {
        file = Writer::in_dialect(Some(dialect));
        file.database(last_database.into());
    }
    file.aux(b"ctime", (cut.time.0 / 1000).to_string().as_bytes());
    add_libraries(cut, &mut file)?;
    let mut selected = None;
    for section in sections() {
        section.any_key(None, &mut |key| {
            if selected.replace(section.database) != Some(section.database) {
                file.database(section.database.number().into());
            }
            section.write_value(key, &mut file).map(|()| false)
        })?;
    }
    Ok(file)
}

impl Section<'_> {
    fn read(self, command: Command) -> io::Result<Reply> {
        if self.chunks.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.shard.read(&command.in_database(self.database)).map_err(io::Error::other)
    }

    fn has_field_deadline(self) -> io::Result<bool> {
        self.any_key(Some(command::Kind::Hash), &mut |key| match self
            .read(Dump::HasDeadlines { key: key.clone() }.into())?
        {
            Reply::Integer(found) => Ok(found == 1),
            reply => Err(unexpected(&reply)),
        })
    }

    /// Visits the keys of a type or of any, until `visit` returns true.
    fn any_key(
        self,
        kind: Option<command::Kind>,
        visit: &mut dyn FnMut(&Bytes) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let (slots, limit) = (self.shard.slots, KEYS_TOGETHER);
        let mut place = Some(Position::before_slot(slots.first));
        while let Some(from) = place {
            let scan = Scan { from, upto: slots.last, limit, pattern: None, kind };
            let reply = self.read(Command::Scan(scan))?;
            let Reply::Keys { keys, next } = reply else { return Err(unexpected(&reply)) };
            for key in &keys {
                if visit(key)? {
                    return Ok(true);
                }
            }
            place = next;
        }
        Ok(false)
    }

    fn part(self, key: &Bytes, from: Bytes) -> io::Result<Part> {
        let reply = self.read(Dump::Part { key: key.clone(), from }.into())?;
        let Reply::List(told) = &reply else { return Err(unexpected(&reply)) };
        let [Reply::Integer(deadline), _, _, Reply::Value(payload), next] = &told[..] else {
            return Err(unexpected(&reply));
        };
        let (kind, elements) = elements(payload)?;
        let next = if let Reply::Value(next) = next { Some(next.clone()) } else { None };
        Ok(Part { deadline: u64::try_from(*deadline).ok(), kind, elements, next })
    }

    fn write_value(self, key: &Bytes, file: &mut Writer) -> io::Result<()> {
        let mut part = self.part(key, Bytes::new())?;
        let (mut shape, mut next) = (Shape::new(part.kind), part.next.clone());
        shape.add(&part.elements);
        while let Some(from) = next {
            let later = self.part(key, from)?;
            shape.add(&later.elements);
            next = later.next;
        }
        if shape.is_empty() {
            return Ok(());
        }
        file.key(key, part.deadline, &shape);
        loop {
            file.part(&shape, &part.elements, part.next.is_none());
            if file.waiting() >= CHUNK_BYTES {
                self.chunks.blocking_send(file.take()).map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            let Some(from) = part.next else { return Ok(()) };
            part = self.part(key, from)?;
        }
    }
}

/// Adds the libraries of functions. The shard of the first slot has them.
pub(super) fn add_libraries(cut: &ExportCut, file: &mut Writer) -> io::Result<()> {
    let Some(first) = cut.shards.first() else { return Ok(()) };
    let reply = first.read(&Script::Catalog { known: 0 }.into()).map_err(io::Error::other)?;
    let unreadable = || io::Error::other("the catalog of functions cannot be read");
    functions::sources_in(&reply)
        .ok_or_else(unreadable)?
        .iter()
        .for_each(|code| file.library(code));
    Ok(())
}

fn unexpected(reply: &Reply) -> io::Error {
    io::Error::other(format!("a shard answers {reply:?}"))
}
