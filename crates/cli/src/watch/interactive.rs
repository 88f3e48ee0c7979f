//! `quorate watch -i`: lines of the standard input start watches, which run at the same time.

use std::io::BufRead;

use clap::Parser;
use quorate_client::Client;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{Follower, Form, Watched};
use crate::complain;
use crate::error::CliError;
use crate::input_line;

/// A line of the standard input.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum Typed {
    Watch(Watched),
    /// Ask each watch for its progress
    Progress,
}

/// Carries out the lines, and returns when all watches have ended. An error in a line or a watch is printed, and the other
/// watches go on.
pub(super) async fn run(client: &Client, form: Form) -> Result<(), CliError> {
    let (lines, mut typed) = mpsc::channel(1);
    // A read of the standard input cannot be cancelled. So it has a thread, which ends with the process.
    std::thread::spawn(move || {
        let input = std::io::stdin().lock();
        for line in input.lines() {
            if lines.blocking_send(line).is_err() {
                return;
            }
        }
    });
    let (mut watches, mut asked) = (JoinSet::new(), Vec::new());
    let (mut is_over, mut has_failed) = (false, false);
    while !is_over || !watches.is_empty() {
        let line = tokio::select! {
            Some(ended) = watches.join_next() => {
                let ended = ended.unwrap_or_else(|error| Err(CliError::NotDone(error.to_string())));
                has_failed |= ended.is_err();
                ended.unwrap_or_else(|error: CliError| complain(&error.to_string()));
                continue;
            }
            line = typed.recv(), if !is_over => line.transpose().map_err(CliError::Input)?,
        };
        let Some(line) = line else {
            is_over = true;
            continue;
        };
        if line.trim().is_empty() {
            continue;
        }
        match input_line::read(&line) {
            Ok(Typed::Watch(what)) => {
                let client = client.clone();
                match Follower::new(what, form) {
                    Ok(watch) => {
                        asked.push(watch.progress.clone());
                        watches.spawn(async move { watch.follow(&client).await });
                    }
                    Err(error) => complain(&error.to_string()),
                }
            }
            Ok(Typed::Progress) => asked.iter().for_each(|progress| progress.notify_one()),
            Err(error) => complain(&error.to_string()),
        }
    }
    if has_failed {
        Err(CliError::NotDone("all watches have ended, and at least one has failed".into()))
    } else {
        Ok(())
    }
}
