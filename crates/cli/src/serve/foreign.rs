//! The verdicts on etcd's settings, so that a command line, variables or a file that were written for etcd are either accepted or
//! refused with a reason. `etcd.txt` is the table.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use quorate_server::config::read_duration;
use quorate_settings::{Origin, Review, Row, Table, Verdict};

use crate::config_file::TIME;
use crate::numbers;

pub(crate) const ETCD: Table = Table(include_str!("etcd.txt"));
/// The flag whose value is a list of further settings.
const GATES: &str = "feature-gates";
/// Earlier releases ignored this flag, and this version honours it.
const GATEWAY: &str = "enable-grpc-gateway";
/// The reason of the flags that etcd has dropped. They take a value or none.
const LONG_GONE: &str = "etcd ignores it as well";

/// Lets `serve` parse the flags of the table that it does not have itself. It must follow the other flags.
#[derive(Debug)]
pub(crate) struct ForeignFlags;

impl Args for ForeignFlags {
    fn augment_args(mut command: Command) -> Command {
        for row in ETCD.rows() {
            let is_foreign = row.verdict != Verdict::Honoured || row.name == GATES;
            let is_own = |arg: &Arg| arg.get_long() == Some(row.name);
            if !is_foreign || row.name.contains('.') || command.get_arguments().any(is_own) {
                continue;
            }
            let mut arg = Arg::new(row.name).long(row.name).hide(true).action(ArgAction::Set);
            if neutral_time(&row).is_some() {
                arg = arg.value_name(TIME);
            }
            if matches!(row.neutral, Some("true" | "false")) || row.reason == LONG_GONE {
                arg = arg.num_args(0..=1).require_equals(true).default_missing_value("true");
            }
            command = command.arg(arg.help(row.reason));
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ForeignFlags {
    fn from_arg_matches(_: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(ForeignFlags)
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Ok(())
    }
}

/// Notes the finding for the setting `name`. Returns false if etcd has no such setting.
pub(crate) fn judge(name: &str, value: &str, origin: &Origin, review: &mut Review) -> bool {
    if name == GATES {
        for gate in value.split(',').map(str::trim).filter(|gate| !gate.is_empty()) {
            let (gate, state) = gate.split_once('=').unwrap_or((gate, ""));
            let origin = Origin::new(&format!("{} {gate}", origin.name), origin.place.clone());
            let is_on = numbers::switch(state.trim()).unwrap_or(true);
            judge(&format!("{GATES}.{}", gate.trim()), &is_on.to_string(), &origin, review);
        }
        return true;
    }
    let Some(row) = ETCD.find(name) else { return false };
    match neutral_time(&row) {
        // The node decides whether it waits.
        _ if name == GATEWAY && value == "false" => {
            _ = review.takes_effect(origin.clone(), row.reason)
        }
        _ if name == GATEWAY && value != "true" => {
            review.refuse(origin.clone(), "write true or false")
        }
        Some(time) if read_duration(value) == Some(time) => {
            review.ignore(origin.clone(), Row::NEUTRAL);
        }
        _ => row.judge(origin.clone(), value, review),
    }
    true
}

/// The default of a flag that is a time. A file for etcd has times in nanoseconds.
fn neutral_time(row: &Row) -> Option<std::time::Duration> {
    read_duration(row.neutral.filter(|it| it.ends_with(['s', 'm']))?)
}

#[cfg(test)]
mod tests {
    use quorate_settings::Place;

    use super::*;
    use crate::serve::ServeArgs;

    #[test]
    fn serve_has_each_flag_of_the_table_and_shows_those_that_are_honoured() {
        let command = ServeArgs::augment_args(Command::new("serve"));
        for row in ETCD.rows().iter().filter(|row| !row.name.contains('.') && row.name != GATES) {
            let arg = command.get_arguments().find(|arg| arg.get_long() == Some(row.name));
            let is_shown = row.verdict == Verdict::Honoured || row.name == "logger";
            assert_eq!(arg.map(|arg| !arg.is_hide_set()), Some(is_shown), "{}", row.name);
        }
    }

    #[test]
    fn the_verdict_depends_on_the_value() {
        let stops = |name, value| {
            let mut review = Review::default();
            assert!(judge(name, value, &Origin::new(name, Place::Flag), &mut review));
            review.refusal().is_some()
        };
        assert!(stops("proxy", "on") && !stops("proxy", "off"));
        assert!(stops(GATEWAY, "maybe") && !stops(GATEWAY, "false"));
        assert!(!stops(GATES, "InitialCorruptCheck=true, SetMemberLocalAddr=False"));
        assert!(!stops(GATES, "AllAlpha=false,AllBeta=true") && stops(GATES, "AllAlpha=true"));
        assert!(
            stops(GATES, "LeaseCheckpoint=true,SetMemberLocalAddr=1") && stops(GATES, "New=true")
        );
    }
}
