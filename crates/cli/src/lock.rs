//! `quorate lock`: a lock that is held as long as a command runs.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use clap::Args;
use quorate_client::{Guard, Session};

use crate::error::CliError;
use crate::hold::{self, HoldArgs};
use crate::is_etcdctl;
use crate::print_bytes;

/// Hold a lock while a command runs
#[derive(Debug, Args)]
#[command(after_help = "\
Waits until the lock is free, and runs the command with the fencing token in its environment: QUORATE_LOCK_KEY is the key \
that is there as long as the lock is held, QUORATE_LOCK_REVISION the revision at which it was created, which is larger for \
each holder than for all before. ETCD_LOCK_KEY and ETCD_LOCK_REV are the same.\n\
The command gets SIGTERM when the lock's lease cannot be renewed, and SIGKILL before it ends. Ends with the command's \
status, or with 1 if the lock was lost. Without a command, prints the key and the revision, and holds the lock until it is \
interrupted.\n\n\
Examples:\n  quorate lock backups -- ./make-backup.sh\n  quorate lock backups --ttl 10")]
pub(crate) struct LockArgs {
    /// The name of the lock
    name: OsString,

    /// The command without -- before it, as etcdctl takes it
    #[arg(hide = true, conflicts_with = "command")]
    bare_command: Vec<OsString>,

    #[command(flatten)]
    hold: HoldArgs,
}

/// `quorate lock`
pub(crate) fn run(args: LockArgs) -> Result<ExitCode, CliError> {
    let LockArgs { name, bare_command, hold: args } = args;
    let (name, args) = (name.into_vec(), args.or_command(bare_command));
    hold::warn_if_empty(&name);
    args.ask(async |client| {
        let take = async |session: &Session| session.lock_at_node(&name).await;
        let show = |lock: &Guard| {
            // etcdctl prints the key with its value, which is empty.
            let second = if is_etcdctl() { String::new() } else { lock.token().to_string() };
            print_bytes(&[lock.key(), b"\n", second.as_bytes(), b"\n"].concat())
        };
        hold::hold(client, &args, take, |lock| lock, show).await
    })
}
