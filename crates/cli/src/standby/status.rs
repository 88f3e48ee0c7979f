//! `quorate standby status`

use clap::Args;
use quorate_archive::StandbyReport;
use quorate_client::proto::shards::StandbyState;
use serde_json::{Value, json};

use super::survey::{ArchiveArgs, FOLLOWING, Standby, now_ms, state_of};
use crate::backup::status::with_units;
use crate::backup::utc;
use crate::error::CliError;
use crate::output::print_json;
use crate::quoting::printable;
use crate::table::{self, Align};
use crate::{counted, print, wait_for};

/// Show how far behind each member of an archive's standbys is
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate standby status s3://backups/shop --check")]
pub(super) struct StatusArgs {
    /// Fail unless some standby has only members that follow the archive on time
    #[arg(long)]
    check: bool,

    #[command(flatten)]
    archive: ArchiveArgs,
}

pub(super) fn run(args: &StatusArgs) -> Result<(), CliError> {
    let store = args.archive.open()?;
    let standbys = wait_for(args.archive.standbys(&store))?;
    if args.archive.json {
        print_json(Value::from_iter(standbys.iter().map(as_json)))?;
    } else if standbys.is_empty() {
        print(
            "no standby has reported; `quorate serve --standby-of URL` starts a member of one\n",
        )?;
    } else {
        print(&Vec::from_iter(standbys.iter().map(as_text)).join("\n"))?;
    }
    let is_whole = |it: &Standby| {
        it.0.iter().filter(|it| state_of(it) == FOLLOWING).count() as u64 == it.first().members
    };
    match args.check && !standbys.iter().any(is_whole) {
        true => {
            Err(CliError::not_done("no standby has only members that follow the archive on time"))
        }
        false => Ok(()),
    }
}

/// The lines of `quorate status` for the member that was asked. Only root is told the names.
pub(crate) fn lines(state: &StandbyState) -> String {
    let title = if state.is_late { "standby is late" } else { "standby" };
    let source =
        if state.url.is_empty() { "its archive".into() } else { printable(&state.url).to_string() };
    let mut lines = match state.point {
        0 => format!("{title}: this member is loading timeline {} of {source}\n", state.timeline),
        point => format!(
            "{title}: this member is {} behind, at restore point {point} of timeline {} of {source}; it takes no writes\n",
            with_units(state.lag_ms / 1000 * 1000),
            state.timeline
        ),
    };
    if !state.error.is_empty() {
        lines += &format!("  error: {}\n", printable(&state.error));
    }
    lines
}

/// The same as JSON.
pub(crate) fn state_as_json(state: &StandbyState) -> Value {
    json!({
        "name": state.name,
        "url": state.url,
        "timeline": state.timeline,
        "point": state.point,
        "complete_until_ms": state.complete_until_ms,
        "lag_ms": state.lag_ms,
        "delay_ms": state.delay_ms,
        "is_late": state.is_late,
        "error": state.error,
    })
}

fn as_text(standby: &Standby) -> String {
    let StandbyReport { standby: name, standby_id, members, .. } = standby.first();
    let header = [
        ("member", Align::Left),
        ("state", Align::Left),
        ("timeline", Align::Right),
        ("point", Align::Right),
        ("has all writes before", Align::Left),
        ("behind", Align::Right),
        ("delay", Align::Right),
    ];
    let mut text = format!(
        "standby {} ({standby_id:x}) with {}\n",
        printable(name),
        counted(*members, "member")
    );
    text += &table::render(&header, &Vec::from_iter(standby.0.iter().map(as_row)));
    for report in &standby.0 {
        if let Some(error) = &report.error {
            text += &format!("  error at {}: {}\n", printable(&report.member), printable(error));
        }
    }
    let missing = members.saturating_sub(standby.0.len() as u64);
    if missing > 0 {
        text += &format!("  warning: there is no report from {}\n", counted(missing, "member"));
    }
    text
}

fn as_row(report: &StandbyReport) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let (has_point, lag_ms) =
        (report.point > 0, report.lag_ms(now_ms()).filter(|_| report.promoted_by.is_none()));
    vec![
        printable(&report.member).to_string(),
        state_of(report).into(),
        report.timeline.to_string(),
        or_dash(has_point.then(|| report.point.to_string())),
        or_dash(has_point.then(|| utc(report.complete_until_ms))),
        or_dash(lag_ms.map(|it| with_units(it / 1000 * 1000))),
        or_dash((report.delay_ms > 0).then(|| with_units(report.delay_ms))),
    ]
}

fn as_json(standby: &Standby) -> Value {
    let member = |it: &StandbyReport| {
        json!({
            "name": it.member,
            "state": state_of(it),
            "timeline": it.timeline,
            "point": it.point,
            "complete_until_ms": it.complete_until_ms,
            "lag_ms": it.lag_ms(now_ms()),
            "delay_ms": it.delay_ms,
            "error": it.error,
            "reported_ms": it.written_ms,
        })
    };
    json!({
        "name": standby.first().standby,
        "id": format!("{:x}", standby.first().standby_id),
        "size": standby.first().members,
        "members": Value::from_iter(standby.0.iter().map(member)),
    })
}
