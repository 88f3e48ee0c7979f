//! Writes the history as it happens: Jepsen's events, one JSON object in each line.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::{Value, json};

use super::fleet::file_error;
use crate::TortureError;

/// How an operation ended.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    Ok,
    Failed,
    Unknown,
}

/// All clients run on one thread, so the order of the lines is the order of the events.
pub(super) struct Recorder<'a> {
    path: PathBuf,
    /// The file, until a write has failed.
    file: RefCell<io::Result<BufWriter<File>>>,
    began: Instant,
    processes: Cell<u64>,
    endings: [Cell<u64>; 3],
    tell: &'a dyn Fn(&str),
}

impl<'a> Recorder<'a> {
    pub(super) fn create(path: &Path, tell: &'a dyn Fn(&str)) -> Result<Self, TortureError> {
        let file = File::create_new(path).map_err(file_error("write", path))?;
        let (path, file) = (path.into(), RefCell::new(Ok(BufWriter::new(file))));
        let (processes, endings) = Default::default();
        Ok(Recorder { path, file, began: Instant::now(), processes, endings, tell })
    }

    /// A number that no client has had.
    pub(super) fn new_process(&self) -> u64 {
        self.processes.replace(self.processes.get() + 1)
    }

    /// Writes an event, which has all fields but its type and time. It is an invocation if it has no ending.
    pub(super) fn record(&self, ending: Option<Ending>, event: &mut Value) {
        ending.inspect(|it| self.endings[*it as usize].update(|count| count + 1));
        event["type"] = ending.map_or("invoke", |it| ["ok", "fail", "info"][it as usize]).into();
        self.write(event);
    }

    pub(super) fn fault(&self, name: &str, detail: &str) {
        self.write(
            &mut json!({ "type": "info", "process": "nemesis", "f": name, "value": detail }),
        );
        self.tell(&format!("{name} {detail}"));
    }

    pub(super) fn heal(&self) {
        self.write(&mut json!({ "type": "info", "process": "nemesis", "f": "heal" }));
    }

    pub(super) fn tell(&self, what: &str) {
        (self.tell)(&format!("{:>6.1} s  {what}", self.began.elapsed().as_secs_f64()));
    }

    /// Fails if the history could not be written.
    pub(super) fn tell_progress(&self) -> Result<(), TortureError> {
        let [ok, failed, unknown] = self.endings.each_ref().map(Cell::get);
        self.tell(&format!("{ok} ok, {failed} failed, {unknown} unknown"));
        self.finish()
    }

    /// Flushes the history. Fails if any of it could not be written.
    pub(super) fn finish(&self) -> Result<(), TortureError> {
        let flushed = match &mut *self.file.borrow_mut() {
            Ok(file) => file.flush(),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        flushed.map_err(file_error("write", &self.path))
    }

    fn write(&self, event: &mut Value) {
        event["time"] = (self.began.elapsed().as_nanos() as u64).into();
        let mut file = self.file.borrow_mut();
        if let Ok(Err(error)) = file.as_mut().map(|file| writeln!(file, "{event}")) {
            *file = Err(error);
        }
    }
}
