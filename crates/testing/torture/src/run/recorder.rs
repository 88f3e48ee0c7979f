//! Writes each API's history as it happens: Jepsen's events, one JSON object in each line.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Api;
use super::fleet::file_error;
use crate::TortureError;

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Ok,
    /// Its condition did not hold, as in a compare-and-set that found another value.
    Unmatched,
    Failed,
    Unknown,
}

/// The histories of a run, and its lines of progress. Every history has all faults.
pub(super) struct Recorder<'a> {
    pub(super) histories: Vec<History>,
    began: Instant,
    tell: &'a dyn Fn(&str),
}

/// The history of one API. All clients run on one thread, so the order of the lines is the order of the events.
pub(super) struct History {
    pub(super) api: Api,
    pub(super) path: PathBuf,
    /// The file, until a write has failed.
    file: RefCell<io::Result<BufWriter<File>>>,
    began: Instant,
    processes: Cell<u64>,
    endings: [Cell<u64>; 4],
}

impl<'a> Recorder<'a> {
    pub(super) fn create(
        folder: &Path,
        apis: &[Api],
        tell: &'a dyn Fn(&str),
    ) -> Result<Self, TortureError> {
        let (began, mut histories) = (Instant::now(), Vec::new());
        for &api in apis {
            let suffix = if histories.is_empty() { String::new() } else { format!("-{api}") };
            let path = folder.join(format!("history{suffix}.jsonl"));
            let file = File::create_new(&path).map_err(file_error("write", &path))?;
            let file = RefCell::new(Ok(BufWriter::new(file)));
            let (processes, endings) = Default::default();
            histories.push(History { api, path, file, began, processes, endings });
        }
        Ok(Recorder { histories, began, tell })
    }

    pub(super) fn fault(&self, name: &str, detail: &str) {
        let mut event = json!({ "type": "info", "process": "nemesis", "f": name, "value": detail });
        self.histories.iter().for_each(|history| history.write(&mut event));
        self.tell(&format!("{name} {detail}"));
    }

    pub(super) fn heal(&self) {
        let mut event = json!({ "type": "info", "process": "nemesis", "f": "heal" });
        self.histories.iter().for_each(|history| history.write(&mut event));
    }

    pub(super) fn tell(&self, what: &str) {
        (self.tell)(&format!("{:>6.1} s  {what}", self.began.elapsed().as_secs_f64()));
    }

    /// Fails if a history could not be written.
    pub(super) fn tell_progress(&self) -> Result<(), TortureError> {
        let count =
            |ending: usize| self.histories.iter().map(|it| it.endings[ending].get()).sum::<u64>();
        let [ok, unmatched, failed, unknown]: [u64; 4] = std::array::from_fn(count);
        self.tell(&format!("{ok} ok, {failed} failed, {unknown} unknown, {unmatched} unmatched"));
        self.finish()
    }

    /// Flushes the histories. Fails if any event could not be written.
    pub(super) fn finish(&self) -> Result<(), TortureError> {
        self.histories.iter().try_for_each(History::flush)
    }
}

impl History {
    /// The time that an event would get now.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// A number that no client has had.
    pub(super) fn new_process(&self) -> u64 {
        self.processes.replace(self.processes.get() + 1)
    }

    /// Writes an event, which has all fields but its type and time. It is an invocation if it has no ending.
    pub(super) fn record(&self, ending: Option<Ending>, event: &mut Value) {
        ending.inspect(|it| self.endings[*it as usize].update(|count| count + 1));
        // Jepsen has one type for all operations that did not happen.
        event["type"] =
            ending.map_or("invoke", |it| ["ok", "fail", "fail", "info"][it as usize]).into();
        if ending == Some(Ending::Unmatched) {
            event["unmatched"] = true.into();
        }
        self.write(event);
    }

    pub(super) fn flush(&self) -> Result<(), TortureError> {
        let flushed = match &mut *self.file.borrow_mut() {
            Ok(file) => file.flush(),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        flushed.map_err(file_error("write", &self.path))
    }

    fn write(&self, event: &mut Value) {
        event["time"] = (self.now().as_nanos() as u64).into();
        let mut file = self.file.borrow_mut();
        if let Ok(Err(error)) = file.as_mut().map(|file| writeln!(file, "{event}")) {
            *file = Err(error);
        }
    }
}
