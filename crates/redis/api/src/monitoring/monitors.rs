//! `MONITOR`: sends a line for each command to the clients that have asked for it.
//!
//! A line waits in the monitor's inbox. So a monitor that does not read slows no command, and is disconnected at the limit.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::{SortedMap, lock};

use super::call::Call;
use super::shown::{Bounds, shown};
use super::system_time;
use crate::clients::Client;
use crate::commands::spec::Flag;
use crate::inbox::{Limits, Push};

/// One large request must not fill an inbox.
const SHOWN: Bounds = Bounds { words: 4096, word_bytes: 64 << 10, bytes: 256 << 10 };

/// The clients that monitor.
#[derive(Default)]
pub(crate) struct Monitors {
    clients: Mutex<SortedMap<u64, Arc<Client>>>,
    /// Each command looks at this, so it takes no lock.
    has_any: AtomicBool,
}

impl Monitors {
    pub(crate) fn add(&self, client: &Arc<Client>) {
        let mut clients = lock(&self.clients);
        clients.insert(client.id, client.clone());
        self.has_any.store(true, Ordering::Release);
    }

    pub(crate) fn remove(&self, id: u64) {
        let mut clients = lock(&self.clients);
        clients.remove(&id);
        self.has_any.store(!clients.is_empty(), Ordering::Release);
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    /// Shows a call of a client. As in Redis, administrative commands are not shown.
    pub(crate) fn show(&self, client: &Client, call: &Call, limits: &Limits) {
        if !self.has_any() || call.is(Flag::Admin) {
            return;
        }
        let origin = match client.endpoints.is_unix {
            true => format!("unix:{}", client.address().trim_end_matches(":0")),
            false => client.address().to_owned(),
        };
        self.show_from(&origin, call, limits);
    }

    /// Shows a call under a client's address, or under `lua`.
    pub(crate) fn show_from(&self, origin: &str, call: &Call, limits: &Limits) {
        let line = line(origin, call);
        for monitor in lock(&self.clients).values() {
            monitor.inbox.add(Push::Monitored(line.clone()), limits);
        }
    }
}

/// A simple string of RESP. Each word is quoted, and has only printable ASCII.
fn line(origin: &str, call: &Call) -> Bytes {
    let (time, mut line) = (system_time(), Vec::new());
    let (seconds, micros) = (time.as_secs(), time.subsec_micros());
    // Writing to memory does not fail.
    let _ = write!(line, "+{seconds}.{micros:06} [{} {origin}]", call.database);
    for word in shown(&call.words, &SHOWN) {
        line.extend_from_slice(b" \"");
        for byte in word {
            match byte {
                b'\'' => line.push(byte),
                7 => line.extend_from_slice(br"\a"),
                8 => line.extend_from_slice(br"\b"),
                _ => line.extend(byte.escape_ascii()),
            }
        }
        line.push(b'"');
    }
    line.extend_from_slice(b"\r\n");
    // The inbox counts the length, so no more may be kept.
    line.into_boxed_slice().into()
}
