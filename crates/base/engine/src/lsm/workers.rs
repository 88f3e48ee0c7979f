//! Threads that engines share. A thread is started when a job finds none, and ends when no job is left.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use lsm_tree::TreeId;
use quorate_core::lock;

type Job = Box<dyn FnOnce() + Send>;

/// Runs the jobs of trees in the order in which they came.
pub(super) struct Workers {
    name: &'static str,
    threads_max: usize,
    queue: Mutex<Queue>,
    /// A job has ended.
    ended: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(TreeId, Job)>,
    running: Vec<TreeId>,
    threads: usize,
}

impl Workers {
    pub(super) fn new(name: &'static str, threads_max: usize) -> Arc<Self> {
        Arc::new(Workers { name, threads_max, queue: Mutex::default(), ended: Condvar::new() })
    }

    /// Has a job of a tree run. Fails if there is no thread, and the system gives none.
    pub(super) fn run(
        self: &Arc<Self>,
        tree: TreeId,
        job: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let mut queue = lock(&self.queue);
        if queue.threads < self.threads_max {
            let workers = self.clone();
            match thread::Builder::new().name(self.name.into()).spawn(move || workers.work()) {
                Ok(_) => queue.threads += 1,
                Err(error) if queue.threads == 0 => return Err(error),
                // One of those that run takes the job.
                Err(_) => {}
            }
        }
        queue.waiting.push_back((tree, Box::new(job)));
        Ok(())
    }

    /// Whether a job waits for a thread.
    pub(super) fn is_crowded(&self) -> bool {
        let queue = lock(&self.queue);
        queue.waiting.len() + queue.running.len() > queue.threads
    }

    /// How many threads there are.
    pub(super) fn threads(&self) -> usize {
        lock(&self.queue).threads
    }

    /// Drops the waiting jobs of a tree, and waits until its running ones have ended and dropped all that they held.
    pub(super) fn cancel(&self, tree: TreeId) {
        let is_running = |queue: &mut Queue| {
            queue.waiting.retain(|(of, _)| *of != tree);
            queue.running.contains(&tree)
        };
        drop(self.ended.wait_while(lock(&self.queue), is_running));
    }

    fn work(&self) {
        let mut queue = lock(&self.queue);
        while let Some((tree, job)) = queue.waiting.pop_front() {
            queue.running.push(tree);
            drop(queue);
            // The panic has been printed, and the other trees still need this thread.
            let _ = catch_unwind(AssertUnwindSafe(job));
            queue = lock(&self.queue);
            if let Some(place) = queue.running.iter().position(|of| *of == tree) {
                queue.running.swap_remove(place);
            }
            self.ended.notify_all();
        }
        queue.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_job_waits_for_a_thread_and_does_not_run_once_it_is_cancelled() {
        let workers = Workers::new("test", 1);
        let (release, held) = mpsc::channel::<()>();
        let (done, ran) = mpsc::channel();
        workers.run(0, move || while held.recv().is_ok() {}).expect("a thread");
        assert!(!workers.is_crowded());
        for tree in 1..4 {
            let done = done.clone();
            workers.run(tree, move || done.send(tree).expect("it is heard")).expect("a thread");
        }
        assert!(workers.is_crowded());
        assert_eq!(workers.threads(), 1);
        workers.cancel(2);
        drop((release, done));
        assert_eq!(ran.iter().collect::<Vec<_>>(), [1, 3]);
    }
}
