//! Chooses the configuration that a node starts with, by the [earlier behaviours](crate::behaviours) of its cluster.
//!
//! The behaviours decide which settings count, and the settings say where the node's data and its peers are. So the settings are
//! checked both for a new cluster and for an old one, and the data or the peers then tell which of the two it is.

use quorate_core::SortedMap;
use quorate_duties::behaviours::WaitingSettings;
use quorate_members::behaviours::Certainty;
use quorate_node::behaviours::{Behaviours, EARLIER, IGNORES_SETTINGS, RECENT};
use quorate_settings::{Finding, Row, Verdict};
use quorate_storage::data_dir;
use quorate_storage::vfs::DiskVfs;

use super::{Config, ConfigError, StartBehaviours};
use crate::inquiry::{self, BeginWait, Stake};
use crate::keyspaces::NAMES_DATA_DIR;

const IS_NEW: &str = "All initial members have empty disks, so the cluster is new. If it exists and has other members, name them in \
    --initial-cluster, and give --initial-cluster-state existing";

type Checked = Result<Config, ConfigError>;

/// `keeping` checks the settings for a cluster with the given behaviours.
pub(super) fn choose(
    keeping: &dyn Fn(Behaviours) -> Checked,
    has_data: bool,
    begin_wait: BeginWait<'_>,
) -> Checked {
    let (new, earlier) = (keeping(Behaviours::NONE), keeping(EARLIER));
    let less_old = keeping(RECENT);
    // A setting that earlier releases ignored may name another data directory, or other members.
    let candidates = Vec::from_iter([&earlier, &less_old, &new].into_iter().flatten());
    let with_data = candidates
        .iter()
        .find(|it| matches!(data_dir::identity_at(&DiskVfs, &it.data_dir), Ok(Some(_))));
    let with_members = candidates.iter().find(|it| it.members.len() > 1);
    let Some(&either) = with_data.or(with_members).or(candidates.first()) else {
        return if has_data { earlier } else { new };
    };
    let mut behaviours = StartBehaviours::on_disk(either);
    // A running node corrects a wrong guess. But with the wrong settings it may not come to run, or write to the wrong folder.
    if behaviours.certainty != Certainty::Known && !are_alike(&new, &earlier) {
        let refusal = obstacle(&new);
        // The behaviours of the old clusters in which the node would start, each with its configuration there.
        let old = [(RECENT, &less_old), (EARLIER, &earlier)].into_iter();
        let old = old.filter(|it| obstacle(it.1).is_none());
        let old = Vec::from_iter(old.filter_map(|(kept, it)| Some((kept, it.as_ref().ok()?))));
        let is_initial = behaviours.certainty == Certainty::Bootstrapping;
        // The only member of an old cluster has no other member to ask. With an empty disk, its cluster is gone.
        let mut with_others = old.iter().map(|it| it.1).filter(|it| it.members.len() > 1);
        let stake = match (&refusal, &new) {
            // At an earlier start, a member has said that the cluster exists.
            _ if behaviours.kept != Behaviours::NONE => None,
            (Some(why), _) if is_initial => with_others.next().map(|_| refusal_at_stake(why)),
            (None, Ok(new)) if with_data.is_none() => with_others
                .find(|it| it.data_dir != new.data_dir)
                .map(|it| folder_at_stake(new, it)),
            _ => None,
        };
        let told = match &stake {
            Some(stake) => inquiry::wait(either, stake, begin_wait)?,
            None => inquiry::ask(either),
        };
        match (told, refusal, old.first()) {
            (Some(kept), ..) => behaviours.kept = kept,
            (None, Some(why), _) if stake.is_some() => {
                return Err(ConfigError::Refused(format!("{why}\n{IS_NEW}")));
            }
            // Without its settings, a node that adds itself would bootstrap a cluster of its own.
            (None, Some(_), Some((kept, _))) if !is_initial && !either.enrolment.enrols => {
                behaviours.kept = behaviours.kept.with(*kept);
            }
            (None, ..) => {}
        }
    }
    let kept = behaviours.kept;
    let chosen = keeping(kept);
    let adopted = keeping(kept.without(IGNORES_SETTINGS));
    let is_same_if_waiting = are_alike(&adopted, &keeping(kept.with(IGNORES_SETTINGS)));
    let mut config = Config { behaviours, is_same_if_waiting, ..chosen?.unless_refused()? };
    config.waiting = waiting(&config, &new, &adopted);
    config.warnings.extend(warnings(&config));
    Ok(config)
}

/// Whether a node would do the same with both configurations.
fn are_alike(one: &Checked, other: &Checked) -> bool {
    let (Ok(one), Ok(other)) = (one, other) else { return false };
    let mut findings = one.review.findings().iter().chain(other.review.findings());
    one.keyspaces == other.keyspaces
        && !findings.any(|it| it.was_ignored)
        && one.review.refusal() == other.review.refusal()
}

/// The message with which a node would stop.
fn obstacle(checked: &Checked) -> Option<String> {
    checked.as_ref().map_or_else(|error| Some(error.to_string()), |it| it.review.refusal())
}

fn refusal_at_stake(why: &str) -> Stake {
    let why = why.replace('\n', "; ");
    let text =
        format!("It starts in a cluster of an earlier release, but a new cluster refuses {why}");
    Stake { text, is_refusal: true }
}

fn folder_at_stake(new: &Config, old: &Config) -> Stake {
    let setting = new.review.findings().iter().find(|it| it.reason == NAMES_DATA_DIR);
    let text = format!(
        "In a new cluster, {} puts its data into {}. In a cluster of an earlier release, its data belongs in {}",
        setting.map_or("a setting".into(), |it| it.origin.to_string()),
        new.data_dir.display(),
        old.data_dir.display()
    );
    Stake { text, is_refusal: false }
}

/// The settings that have no effect in `config`, but would have one in `new`. `adopted` is the result of ending the wait.
fn waiting(config: &Config, new: &Checked, adopted: &Checked) -> WaitingSettings {
    let own = config.review.findings();
    let mut waiting = WaitingSettings::default();
    if config.review.is_waiting() {
        // The variables that are not read yet count too, because `adopt --all` ends both waits at once.
        let refusals = [obstacle(adopted), obstacle(new)];
        for line in refusals.iter().flatten().flat_map(|it| it.lines()).map(str::to_owned) {
            if !waiting.refused.contains(&line) {
                waiting.refused.push(line);
            }
        }
    }
    let of_new = new.as_ref().or(adopted.as_ref()).ok();
    let of_new = of_new.filter(|_| config.behaviours.kept != Behaviours::NONE);
    for finding in of_new.map_or(&[][..], |it| it.review.findings()) {
        // A cluster from feature level 14 or below may not even read the variables.
        let is_unread = || !own.iter().any(|it| it.origin == finding.origin);
        let waits = (finding.was_ignored && config.review.is_waiting()) || is_unread();
        let line = finding.to_string();
        if waits && finding.verdict != Verdict::Harmless && !waiting.refused.contains(&line) {
            waiting.others.push(line);
        }
    }
    waiting
}

/// One line for the log about all harmless settings, and one about each that waits.
fn warnings(config: &Config) -> Vec<String> {
    let mut by_reason = SortedMap::<&str, Vec<&str>>::new();
    for Finding { origin, verdict, reason, .. } in config.review.findings() {
        if *verdict == Verdict::Harmless && reason != Row::NEUTRAL {
            by_reason.entry(reason).or_default().push(&origin.name);
        }
    }
    let groups = Vec::from_iter(by_reason.into_iter().map(|(reason, mut names)| {
        names.sort_unstable();
        format!("{} ({reason})", names.join(", "))
    }));
    let mut warnings = Vec::new();
    if !groups.is_empty() {
        warnings.push(format!("these settings have no effect here: {}", groups.join("; ")));
    }
    for line in config.waiting.refused.iter().chain(&config.waiting.others) {
        warnings.push(format!(
            "a setting is ignored as before the upgrade, until `quorate upgrade adopt`: {line}"
        ));
    }
    warnings
}
