//! The replica's side of Redis' replication.
//!
//! `PSYNC ? -1` is answered with the id of the source's history, an offset in it, and a snapshot. The commands from that offset
//! on follow as plain requests, and each of their bytes counts. After a lost connection `PSYNC id offset` asks for the rest,
//! which works as long as the source has it in its backlog.

use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use quorate_redis::number::parse_integer;
use quorate_resp_client::{RespConnection, RespValue, closed, no_resp, read_line, words};
use quorate_terminal::complain;

use crate::backlog::Backlog;
use crate::server::{SILENCE_MAX, Server};

/// How long a read waits before the thread looks whether there is something to acknowledge.
const POLL: Duration = Duration::from_millis(20);
/// How often the source is told the offset at least. It drops a replica that is silent.
const ACK_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The length of the mark around a snapshot that the source sends without writing it to its disk.
const MARK_BYTES: usize = 40;

/// What the threads know of each other.
#[derive(Default)]
pub(crate) struct Progress {
    /// Whether the snapshot is imported.
    pub(crate) is_imported: AtomicBool,
    /// The offset up to which all commands are durable in the cluster; 0 before the snapshot is.
    pub(crate) applied: AtomicU64,
    /// How many commands that are.
    pub(crate) commands: AtomicU64,
    /// Whether the operator has asked to finish.
    pub(crate) is_finishing: AtomicBool,
    /// Whether nothing more is applied.
    pub(crate) is_over: AtomicBool,
}

/// A connection on which the source sends its commands.
pub(crate) struct Replica<'a> {
    source: &'a Server,
    link: RespConnection,
    history: String,
    /// The offset up to which all was received.
    pub(crate) offset: u64,
}

/// Why receiving was interrupted.
enum Fault {
    /// Another connection may go on.
    Connection(io::Error),
    Final(String),
}

impl<'a> Replica<'a> {
    /// Becomes a replica, and receives the snapshot into a temporary file.
    pub(crate) fn begin(source: &'a Server) -> io::Result<(Self, File)> {
        let (mut link, answer) = ask_to_follow(source, "?", "-1")?;
        let ["FULLRESYNC", history, offset] = answer.split(' ').collect::<Vec<_>>()[..] else {
            return Err(no_resp());
        };
        let (history, offset) = (history.to_owned(), offset.parse().map_err(|_| no_resp())?);
        let mut file = tempfile::tempfile()?;
        receive_snapshot(&mut link.input, &mut file)?;
        Ok((Replica { source, link, history, offset }, file))
    }

    /// Receives commands until all are there that the source had when the operator asked to finish.
    pub(crate) fn receive(&mut self, backlog: &Backlog, progress: &Progress) -> io::Result<()> {
        let mut end = None;
        loop {
            match self.receive_on_link(backlog, progress, &mut end) {
                Ok(()) => return Ok(()),
                Err(Fault::Final(why)) => return Err(io::Error::other(why)),
                Err(Fault::Connection(error)) => {
                    complain(&format!("the source is lost, and is asked again: {error}"));
                    self.reconnect(progress)?;
                }
            }
        }
    }

    fn receive_on_link(
        &mut self,
        backlog: &Backlog,
        progress: &Progress,
        end: &mut Option<u64>,
    ) -> Result<(), Fault> {
        self.link.input.get_mut().read_timeout = POLL;
        let (mut heard_at, mut acknowledged) = (Instant::now(), None::<(u64, Instant)>);
        while !progress.is_over.load(SeqCst) {
            if end.is_none() && progress.is_finishing.load(SeqCst) {
                let asked = self.source.connect().and_then(|mut link| offset_at(&mut link));
                let unknown = |error| Fault::Final(format!("it does not tell its offset: {error}"));
                *end = Some(asked.map_err(unknown)?);
            }
            if end.is_some_and(|end| self.offset >= end) {
                break;
            }
            let applied = progress.applied.load(SeqCst);
            if acknowledged.is_none_or(|(told, at)| told != applied || at.elapsed() > ACK_INTERVAL)
            {
                let ack = words(&["REPLCONF", "ACK", &applied.to_string()]);
                self.link.send(&[ack]).map_err(Fault::Connection)?;
                acknowledged = Some((applied, Instant::now()));
            }
            let unkept = |error| Fault::Final(format!("its commands can't be kept: {error}"));
            let length = match self.link.input.fill_buf() {
                Ok([]) => return Err(Fault::Connection(closed())),
                Ok(bytes) => backlog.append(bytes).map(|()| bytes.len()).map_err(unkept)?,
                // A source that is alive sends a PING every ten seconds.
                Err(error)
                    if error.kind() == io::ErrorKind::TimedOut
                        && heard_at.elapsed() < SILENCE_MAX =>
                {
                    continue;
                }
                Err(error) => return Err(Fault::Connection(error)),
            };
            self.link.input.consume(length);
            self.offset = self.offset.saturating_add(length as u64);
            heard_at = Instant::now();
        }
        Ok(())
    }

    /// Asks for the commands after the last byte that was received, until the source answers or the operator gives up.
    fn reconnect(&mut self, progress: &Progress) -> io::Result<()> {
        loop {
            std::thread::sleep(RECONNECT_PAUSE);
            let next = self.offset.saturating_add(1).to_string();
            match ask_to_follow(self.source, &self.history, &next) {
                Ok((link, answer)) => {
                    let gone = "it no longer has the commands that were missed. It was restarted, \
                                or its repl-backlog-size is too small";
                    let rest = answer.strip_prefix("CONTINUE").ok_or(io::Error::other(gone))?;
                    // After a failover the same history goes on under another id.
                    if let Some(history) = rest.strip_prefix(' ') {
                        self.history = history.to_owned();
                    }
                    self.link = link;
                    return Ok(());
                }
                Err(error)
                    if progress.is_finishing.load(SeqCst) || progress.is_over.load(SeqCst) =>
                {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
    }
}

/// The offset of the last command that a source has carried out.
pub(crate) fn offset_at(link: &mut RespConnection) -> io::Result<u64> {
    let RespValue::Text(info) = link.ask(&["INFO", "replication"])? else { return Err(no_resp()) };
    let info = String::from_utf8_lossy(&info);
    let offset = info.lines().find_map(|line| line.strip_prefix("master_repl_offset:"));
    offset.and_then(|offset| offset.parse().ok()).ok_or_else(no_resp)
}

fn ask_to_follow(
    source: &Server,
    history: &str,
    offset: &str,
) -> io::Result<(RespConnection, String)> {
    let mut link = source.connect()?;
    link.ask(&["REPLCONF", "capa", "eof", "capa", "psync2"])?;
    // Without this, Valkey 9 does not send fields that expire. Redis does not know the option.
    link.ask_all(&[words(&["REPLCONF", "version", "9.0.0"])])?;
    let RespValue::Text(answer) = link.ask(&["PSYNC", history, offset])? else {
        return Err(no_resp());
    };
    Ok((link, String::from_utf8_lossy(&answer).into_owned()))
}

/// Copies a snapshot that has its length before it, or a mark before and after it.
fn receive_snapshot(input: &mut dyn BufRead, file: &mut File) -> io::Result<()> {
    let head = read_line(input)?;
    let Some(mark) = head.strip_prefix(b"$EOF:").filter(|mark| mark.len() == MARK_BYTES) else {
        let length = head.strip_prefix(b"$").and_then(parse_integer);
        let length = length.and_then(|length| u64::try_from(length).ok()).ok_or_else(no_resp)?;
        let copied = io::copy(&mut input.take(length), file)?;
        return if copied == length { Ok(()) } else { Err(closed()) };
    };
    // Nothing follows the mark until the replica has acknowledged. So it is the end of what has arrived.
    let mut unwritten = Vec::new();
    while unwritten != mark {
        let bytes = input.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            return Err(closed());
        }
        unwritten.extend_from_slice(bytes);
        input.consume(length);
        let last = unwritten.split_off(unwritten.len().saturating_sub(MARK_BYTES));
        file.write_all(&std::mem::replace(&mut unwritten, last))?;
    }
    Ok(())
}
