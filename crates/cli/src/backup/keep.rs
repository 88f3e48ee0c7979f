//! `quorate backup keep`. It uses the store, and asks a cluster only for a missing URL.

use clap::Args;
use serde_json::json;

use super::point::{read_point, with_advice};
use super::store::{StoreArgs, as_json};
use super::utc;
use crate::error::CliError;
use crate::numbers::unix_ms;
use crate::output::print_json;
use crate::{print, wait_for};

/// Keep a restore point for good, whatever the retention and thinning say
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate backup keep s3://backups/shop --at '1h ago'\n  quorate backup keep s3://backups/shop --release 2159"
)]
pub(super) struct KeepArgs {
    /// Keep the last restore point before a time, such as 2026-01-01T12:00:00Z or '5m ago' [default: the newest point]
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    at: Option<i64>,

    /// Keep the restore point with this number
    #[arg(long, value_name = "NUMBER", conflicts_with = "at")]
    point: Option<u64>,

    /// Stop keeping the point with this number; the next pruning deletes it if it has expired
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["at", "point"])]
    release: Option<u64>,

    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn run(args: &KeepArgs) -> Result<(), CliError> {
    let url = args.store.url()?;
    if let Some(number) = args.release {
        wait_for(async {
            args.store.open(&url).await?.archive.release(number).await.map_err(CliError::not_done)
        })?;
        return match args.store.json {
            true => print_json(json!({ "released": number })),
            false => print(&format!("restore point {number} is no longer kept\n")),
        };
    }
    let head = wait_for(async {
        let archive = args.store.open(&url).await?.archive;
        let point = read_point(&archive, args.point, args.at.map(i64::cast_unsigned)).await;
        let number = point.map_err(CliError::not_done)?.head.number;
        match archive.keep(number).await {
            Ok(head) => Ok(head),
            Err(error) => Err(CliError::not_done(with_advice(&archive, number, error).await)),
        }
    })?;
    match args.store.json {
        true => print_json(json!({ "kept": as_json(&head) })),
        false => print(&format!(
            "restore point {}, which ends at {}, is kept for good\n",
            head.number,
            utc(head.end_ms)
        )),
    }
}
