//! Writes the process's log on other threads, so that a closed, full or stalled output stops no event loop.
//!
//! Each output has its own thread and a bounded queue. A line that finds the queue full, or whose write fails, is dropped and
//! counted. Once the output works again, the log says how many lines it lacks.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use quorate_core::{ignore_poison, lock};

/// The most bytes that wait for one output. An empty queue takes a line of any length.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The most bytes of whole lines in one write. A pipe does not mix such a write with those of other processes.
const WRITE_BYTES: usize = 4096;
/// How long [`flush_all`] waits for the outputs.
const FLUSH_WITHIN: Duration = Duration::from_secs(5);
/// The pause before a write is repeated that a non-blocking output has refused.
const RETRY_AFTER: Duration = Duration::from_millis(10);

/// The lines that this process has dropped. A line counts once for each output that lacks it.
pub static DROPPED: Dropped =
    Dropped { queue_full: AtomicU64::new(0), write_failed: AtomicU64::new(0) };

static OUTPUTS: Mutex<Vec<LogOutput>> = Mutex::new(Vec::new());

/// Counts of dropped lines, by their reason.
#[derive(Debug)]
pub struct Dropped {
    /// The output was too slow.
    pub queue_full: AtomicU64,
    /// The output was closed or full.
    pub write_failed: AtomicU64,
}

/// The sending end of an output's queue.
#[derive(Clone, Debug)]
pub struct LogOutput(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    has_written: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    /// The lines that the thread has not taken yet.
    lines: Vec<u8>,
    /// The bytes of all lines that were accepted, and of those among them that are written or dropped.
    accepted_bytes: usize,
    finished_bytes: usize,
    /// The dropped lines that the log has not mentioned yet.
    unreported: u64,
}

impl LogOutput {
    /// Starts the thread that writes to `destination` until the process ends. Warnings about dropped lines quote `name`.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(name: String, destination: Box<dyn Write + Send>) -> io::Result<Self> {
        let output = LogOutput(Arc::default());
        let writer = Writer { shared: output.0.clone(), name, destination, is_line_open: false };
        std::thread::Builder::new().name("log-output".into()).spawn(move || writer.run())?;
        lock(&OUTPUTS).push(output.clone());
        Ok(output)
    }

    /// Queues a line with its line end, or drops it. Never waits for the output.
    pub fn send(&self, line: &[u8]) {
        let mut queue = lock(&self.0.queue);
        let waiting_bytes = queue.accepted_bytes - queue.finished_bytes;
        if waiting_bytes > 0 && waiting_bytes + line.len() > QUEUE_BYTES_MAX {
            queue.unreported += 1;
            DROPPED.queue_full.fetch_add(1, Relaxed);
            return;
        }
        queue.lines.extend_from_slice(line);
        queue.accepted_bytes += line.len();
        drop(queue);
        if waiting_bytes == 0 {
            self.0.has_lines.notify_one();
        }
    }

    /// Waits until the lines that are queued now are written or dropped, or until the deadline.
    fn flush(&self, deadline: Instant) {
        let queue = lock(&self.0.queue);
        let (accepted, left) =
            (queue.accepted_bytes, deadline.saturating_duration_since(Instant::now()));
        drop(self.0.has_written.wait_timeout_while(queue, left, |it| it.finished_bytes < accepted));
    }
}

/// Waits for the queued lines of all outputs, but for at most five seconds. A process calls this before it ends.
pub fn flush_all() {
    let (outputs, deadline) = (lock(&OUTPUTS).clone(), Instant::now() + FLUSH_WITHIN);
    outputs.iter().for_each(|output| output.flush(deadline));
}

/// The thread of one output.
struct Writer {
    shared: Arc<Shared>,
    name: String,
    destination: Box<dyn Write + Send>,
    /// Whether a failed write has left a line without its end.
    is_line_open: bool,
}

impl Writer {
    fn run(mut self) {
        loop {
            let lines = self.next_lines();
            let mut rest = lines.as_slice();
            while !rest.is_empty() {
                let (piece, later) = rest.split_at(piece_length(rest));
                let failed = self.write_lines(piece);
                self.finish(piece.len(), failed);
                rest = later;
            }
        }
    }

    fn next_lines(&self) -> Vec<u8> {
        let queue = lock(&self.shared.queue);
        let queue = self.shared.has_lines.wait_while(queue, |queue| queue.lines.is_empty());
        std::mem::take(&mut ignore_poison(queue).lines)
    }

    /// Returns how many of the lines were not written whole.
    fn write_lines(&mut self, lines: &[u8]) -> u64 {
        let may_begin = !self.is_line_open || self.write(b"\n").is_empty();
        let unwritten = if may_begin { self.write(lines) } else { lines };
        unwritten.iter().filter(|byte| **byte == b'\n').count() as u64
    }

    /// Returns the bytes that an error has left unwritten.
    fn write<'a>(&mut self, mut bytes: &'a [u8]) -> &'a [u8] {
        while !bytes.is_empty() {
            match self.destination.write(bytes) {
                Ok(count @ 1..) => {
                    self.is_line_open = bytes[count - 1] != b'\n';
                    bytes = &bytes[count..];
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(RETRY_AFTER);
                }
                Ok(0) | Err(_) => break,
            }
        }
        bytes
    }

    /// Makes room in the queue. The warning about dropped lines waits until the output has caught up, so there is room for it.
    fn finish(&self, bytes: usize, failed: u64) {
        DROPPED.write_failed.fetch_add(failed, Relaxed);
        let mut queue = lock(&self.shared.queue);
        queue.finished_bytes += bytes;
        queue.unreported += failed;
        let has_room = queue.accepted_bytes - queue.finished_bytes < QUEUE_BYTES_MAX / 2;
        let lines = if failed == 0 && has_room { std::mem::take(&mut queue.unreported) } else { 0 };
        drop(queue);
        self.shared.has_written.notify_all();
        if lines > 0 {
            tracing::warn!(output = self.name, lines, "an output of the log has dropped lines");
        }
    }
}

/// The lines that the outputs have dropped since each of them last worked.
pub fn dropped_since_working() -> u64 {
    lock(&OUTPUTS).iter().map(|output| lock(&output.0.queue).unreported).sum()
}

/// The length of the first lines that fit into one write, or of the first line if that is longer.
fn piece_length(lines: &[u8]) -> usize {
    let is_end = |byte: &u8| *byte == b'\n';
    let fitting = lines[..lines.len().min(WRITE_BYTES)].iter().rposition(is_end);
    fitting.or_else(|| lines.iter().position(is_end)).map_or(lines.len(), |end| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file on a disk with so much room. It stalls while the test holds its lock.
    #[derive(Clone)]
    struct Disk(Arc<Mutex<(Vec<u8>, usize)>>);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let (written, room) = &mut *lock(&self.0);
            let count = bytes.len().min(*room - written.len());
            written.extend_from_slice(&bytes[..count]);
            if count > 0 { Ok(count) } else { Err(ErrorKind::StorageFull.into()) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start(room: usize) -> (LogOutput, Disk) {
        let disk = Disk(Arc::new(Mutex::new((Vec::new(), room))));
        (LogOutput::start("disk".into(), Box::new(disk.clone())).unwrap(), disk)
    }

    fn await_written(output: &LogOutput) {
        output.flush(Instant::now() + Duration::from_secs(600));
    }

    #[test]
    fn a_stalled_output_keeps_the_first_lines_and_counts_the_others() {
        let (output, disk) = start(usize::MAX);
        let line = |number: usize| format!("{number:1023}\n").into_bytes();
        let (stall, kept) = (lock(&disk.0), QUEUE_BYTES_MAX / 1024);
        (0..kept + 7).for_each(|number| output.send(&line(number)));
        assert_eq!(DROPPED.queue_full.load(Relaxed), 7);
        output.flush(Instant::now());
        drop(stall);
        await_written(&output);
        assert!(lock(&disk.0).0 == (0..kept).flat_map(line).collect::<Vec<_>>());
    }

    #[test]
    fn a_line_that_a_full_disk_has_cut_is_ended_before_the_next() {
        let (output, disk) = start(8);
        for line in ["first\n", "second\n", "third\n"] {
            output.send(line.as_bytes());
        }
        await_written(&output);
        assert_eq!(DROPPED.write_failed.load(Relaxed), 2);
        lock(&disk.0).1 = usize::MAX;
        output.send(b"fourth\n");
        await_written(&output);
        assert_eq!(lock(&disk.0).0, b"first\nse\nfourth\n");
    }
}
