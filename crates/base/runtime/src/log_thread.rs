//! A thread that waits for the disk in place of an event loop. The log moves to it for one job, and comes back.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use quorate_storage::log::{Log, LogError, Sequence};
use quorate_storage::vfs::Vfs;
use tokio::sync::Notify;

/// What is done with a log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Job {
    /// [`Log::sync_records`].
    Sync,
    /// [`Log::prepare_ahead`].
    Prepare,
    /// [`Log::do_idle_work`].
    Rest,
}

/// A log after a job.
pub(crate) struct Done<V: Vfs> {
    pub(crate) job: Job,
    pub(crate) log: Box<Log<V>>,
    /// The last durable record, after a sync.
    pub(crate) outcome: Result<Option<Sequence>, LogError>,
    pub(crate) ended: Instant,
}

impl Job {
    /// Does the job on the calling thread.
    pub(crate) fn run<V: Vfs>(self, mut log: Box<Log<V>>) -> Done<V> {
        let outcome = match self {
            Job::Sync => log.sync_records().map(Some),
            Job::Prepare => log.prepare_ahead().map(|()| None),
            Job::Rest => log.do_idle_work().map(|()| None),
        };
        Done { job: self, log, outcome, ended: Instant::now() }
    }
}

/// The thread ends when this is dropped.
pub(crate) struct LogThread<V: Vfs> {
    jobs: mpsc::Sender<(Job, Box<Log<V>>)>,
    done: mpsc::Receiver<Done<V>>,
}

impl<V: Vfs> LogThread<V> {
    /// Starts the thread. It notifies `on_done` after each job.
    pub(crate) fn start(on_done: Arc<Notify>) -> io::Result<Self>
    where
        Log<V>: Send,
        V: 'static,
    {
        let (jobs, inbox) = mpsc::channel::<(Job, Box<Log<V>>)>();
        let (outbox, done) = mpsc::channel();
        std::thread::Builder::new().name("log".into()).spawn(move || {
            for (job, log) in inbox {
                // If the loop is gone, nothing waits for the outcome.
                let _ = outbox.send(crate::tasks::supervise("log", || job.run(log)));
                on_done.notify_one();
            }
        })?;
        Ok(LogThread { jobs, done })
    }

    pub(crate) fn begin(&self, job: Job, log: Box<Log<V>>) {
        self.jobs.send((job, log)).expect("the log's thread does not panic");
    }

    /// The log, if its job is done.
    pub(crate) fn poll(&self) -> Option<Done<V>> {
        self.done.try_recv().ok()
    }

    /// Blocks until the job is done.
    pub(crate) fn wait(&self) -> Done<V> {
        self.done.recv().expect("the log's thread does not panic")
    }
}
