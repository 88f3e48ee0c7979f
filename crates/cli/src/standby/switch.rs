//! `quorate standby switch`

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_archive::{PointHead, Promotion};
use quorate_client::proto::shards::SetArchiveRequest;
use quorate_terminal::units::positive_time;

use super::fence;
use super::promote::EndFailure;
use super::survey::{ArchiveArgs, FOLLOWING, state_of};
use crate::backup::{settings, status};
use crate::error::CliError;
use crate::{print, waiting_runtime};

/// Stop the writes of the cluster at --endpoints, and promote its standby without losing any
///
/// The old cluster then becomes a standby of the new one. All its members must run. If its last restore point does not come in
/// time, it takes writes again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate standby switch --endpoints east.example:2379")]
pub(super) struct SwitchArgs {
    /// The name of the standby that the old cluster becomes [default: former-TIMELINE]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    own_name: Option<String>,

    /// For how long to wait for the last restore point, and then for the standby's members
    #[arg(long, value_name = "TIME", value_parser = positive_time, default_value = "1m")]
    wait: Duration,

    #[command(flatten)]
    archive: ArchiveArgs,
}

pub(super) fn run(args: &SwitchArgs) -> Result<(), CliError> {
    let (endpoints, runtime) = (&args.archive.endpoints, waiting_runtime()?);
    let standby = runtime.block_on(args.archive.choose(args.archive.open()?))?;
    if standby.running.0.iter().any(|it| it.delay_ms > 0) {
        return Err(standby
            .running
            .refusal("stays behind on purpose; start it without --standby-delay first"));
    }
    if !standby.running.has_majority(&|it| state_of(it) == FOLLOWING) {
        return Err(standby.running.refusal("has no majority that follows the archive on time"));
    }
    let last = runtime.block_on(standby.archive.last_head(0)).map_err(CliError::not_done)?;
    runtime.block_on(standby.check_end(&last))?;
    let report = standby.running.first();
    let own_name = fence::own_name(args.own_name.as_ref(), report.timeline);
    let begun = settings::send(
        endpoints,
        SetArchiveRequest {
            switch_to: report.standby.clone(),
            own_name,
            followed_owner: standby.archive.owner,
            followed_timeline: report.timeline,
            ..SetArchiveRequest::default()
        },
    )?;
    let why = "the node's version does not know this command; upgrade all members";
    let fence = begun.fence.ok_or_else(|| CliError::not_done(why))?;
    let (id, own_name) = (fence.id, fence.own_name.clone());
    let draft = Promotion { is_switch: true, ..standby.draft(id) };
    let whole =
        |last: &PointHead| (last.sealed_by == id && last.lacking.is_empty()).then(|| last.clone());
    let (promotion, head) = match runtime.block_on(standby.end_timeline(&draft, &whole, args.wait))
    {
        Err(EndFailure::NotEnded(why)) => {
            let outcome = match fence::send_release(endpoints, fence) {
                Ok(_) => "the cluster takes writes again".into(),
                Err(error) => format!(
                    "the cluster is still fenced ({error}); run `quorate standby release --yes`"
                ),
            };
            return Err(CliError::NotDone(format!("the switch has failed: {why}. Now {outcome}")));
        }
        ended => ended?,
    };
    if status::ask(endpoints).is_ok_and(|it| it.is_on && it.fence.is_none_or(|it| it.id != id)) {
        eprintln!(
            "warning: the fence was released during the switch, so the standby may lack the writes since then"
        );
    }
    runtime.block_on(standby.await_members(&promotion, &head, (args.wait, args.archive.json)))?;
    if args.archive.json { Ok(()) } else { print(&fence::becomes_standby(&own_name)) }
}
