//! Lets long work in the background leave the cores to the event loops.
//!
//! The system shares the cores equally among threads. After a split, two merges and a warm-up run at once, and would leave a loop
//! on a small machine less than it needs for its requests.

/// With so much more niceness, a thread gets a third of another's share. So it still advances on a busy machine.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;

/// Lowers the priority of this thread for good, and of the threads that it starts. Only Linux has a priority for each thread.
pub fn lower_thread_priority() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{getpid, getpriority_process, setpriority_process};
        // The process's id is that of its first thread. If the system refuses, the work only competes as before.
        let _ = getpriority_process(Some(getpid()))
            .and_then(|usual| setpriority_process(None, usual + NICENESS));
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn only_the_calling_thread_is_lowered_and_only_once() {
        let usual = getpriority_process(None).unwrap();
        let lowered = std::thread::spawn(|| {
            lower_thread_priority();
            lower_thread_priority();
            getpriority_process(None)
        });
        assert_eq!(lowered.join().unwrap(), Ok((usual + NICENESS).min(19)));
        assert_eq!(getpriority_process(None), Ok(usual));
    }
}
