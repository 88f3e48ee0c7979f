//! The rules of tasks. Tokens put the claims of a task in order, and each claim must follow from the one before.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::SortedMap;

use super::history::{
    Audit, Claim, History, Lease, Operation, PERIOD_MS, Progress, Queue, Report, ReportKind, Task,
    Try,
};

/// Times in the store are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);
const LEASE_ENDED: ReportKind = ReportKind::Fail { is_final: false };

/// A claim that got a task, and all that its worker has reported.
#[derive(Debug)]
struct Held<'a> {
    operation: &'a Operation<Lease, Option<Claim>>,
    claim: &'a Claim,
    reports: Vec<&'a Operation<Report, bool>>,
}

impl Held<'_> {
    /// All claims of a queue, in the order of their tokens.
    fn all(history: &History, queue: Queue) -> Vec<Held<'_>> {
        let claims = history.claims.iter().filter(|it| it.input.queue == queue);
        let mut all: Vec<Held<'_>> = claims
            .filter_map(|operation| {
                let claim = operation.answer()?.as_ref()?;
                let is_own = |it: &&Operation<Report, bool>| {
                    (it.input.queue, it.input.task, it.input.token)
                        == (queue, claim.task, claim.token)
                };
                Some(Held {
                    operation,
                    claim,
                    reports: history.reports.iter().filter(is_own).collect(),
                })
            })
            .collect();
        all.sort_by_key(|held| held.claim.token);
        all
    }

    /// The reports that would end the lease.
    fn ends(&self) -> impl Iterator<Item = &Operation<Report, bool>> {
        self.reports
            .iter()
            .copied()
            .filter(|it| !matches!(it.input.kind, ReportKind::Extend { .. }))
    }

    /// How the try may have ended.
    fn possible_ends(&self) -> Vec<ReportKind> {
        let unknown = self.ends().filter(|it| it.is_unknown()).map(|it| it.input.kind.clone());
        match self.ends().find(|it| it.is_accepted()) {
            Some(accepted) => vec![accepted.input.kind.clone()],
            None => unknown.chain([LEASE_ENDED]).collect(),
        }
    }

    /// The earliest and the latest time at which the lease runs out. No extension is shorter than its lease.
    fn deadlines(&self) -> (Duration, Duration) {
        let after = |time: Duration, ms| time.saturating_add(Duration::from_millis(ms));
        let Operation { began, ended, input: Lease { ms, .. }, .. } = *self.operation;
        let (mut earliest, mut latest) = (after(began, ms), after(ended, ms));
        for report in self.reports.iter().filter(|it| it.may_be_accepted()) {
            let ReportKind::Extend { ms } = report.input.kind else { continue };
            latest = latest.max(after(report.ended, ms));
            if report.is_accepted() {
                earliest = earliest.max(after(report.began, ms));
            }
        }
        (earliest - ROUNDING, latest.saturating_add(ROUNDING))
    }

    fn check_lease(&self, next: Option<&Held<'_>>) -> Result<(), &'static str> {
        let (earliest, latest) = self.deadlines();
        let may_have_ended = self.ends().any(Operation::may_be_accepted);
        let is_early_refusal =
            |it: &&Operation<Report, bool>| it.answer() == Some(&false) && it.ended < earliest;
        if self.reports.iter().any(|it| it.is_accepted() && it.began > latest) {
            Err("a token was accepted after its lease")
        } else if !may_have_ended && self.reports.iter().any(is_early_refusal) {
            Err("a token was refused during its lease")
        } else if !may_have_ended && next.is_some_and(|it| it.operation.ended < earliest) {
            Err("a task was claimed again during its lease")
        } else if self.operation.ended < Duration::from_millis(self.claim.due_ms) {
            Err("a task was claimed before it was due")
        } else {
            Ok(())
        }
    }
}

impl Try {
    fn first(step: usize, is_undo: bool, results: Vec<Bytes>) -> Progress {
        Progress::Open(Try { step, is_undo, number: 1, results })
    }

    /// The model of a task.
    fn after(&self, end: &ReportKind, task: &Task) -> Progress {
        let Try { step, is_undo, number, mut results } = self.clone();
        match end {
            ReportKind::Done(_) if is_undo && step == 0 => Progress::Undone,
            ReportKind::Done(_) if is_undo => Try::first(step - 1, true, results),
            ReportKind::Done(result) => {
                results.push(result.clone());
                match step + 1 < task.steps.unwrap_or(1) {
                    true => Try::first(step + 1, false, results),
                    false => Progress::Done(results),
                }
            }
            _ if *end == LEASE_ENDED && number < task.tries => {
                Progress::Open(Try { step, is_undo, number: number + 1, results })
            }
            _ if task.steps.is_none() => Progress::Dead,
            _ if is_undo => Progress::Stuck(step),
            _ => Try::first(step, true, results),
        }
    }
}

/// The rules that need no audit.
pub(super) fn check_claims(history: &History, has_exact_clocks: bool) -> Result<(), String> {
    for queue in [Queue::Jobs, Queue::Ticks] {
        let all = Held::all(history, queue);
        for (place, held) in all.iter().enumerate() {
            let later = &all[place + 1..];
            let is_not_later = |it: &Held<'_>| {
                it.claim.token == held.claim.token || it.operation.precedes(held.operation)
            };
            let next = later.iter().find(|it| it.claim.task == held.claim.task);
            let is_late = |it: &&Operation<Report, bool>| {
                it.is_accepted() && next.is_some_and(|next| next.operation.precedes(it))
            };
            let verdict = if later.iter().any(is_not_later) {
                Err("tokens do not rise")
            } else if held.ends().filter(|it| it.is_accepted()).count() > 1 {
                Err("a token has ended its try twice")
            } else if held.reports.iter().any(is_late) {
                Err("a token was accepted after the next claim of its task")
            } else if has_exact_clocks {
                held.check_lease(next)
            } else {
                Ok(())
            };
            verdict.map_err(|what| format!("{what}\n{held:?}\nthe next claim: {next:?}"))?;
        }
    }
    if let Some(read) = history.data_reads.iter().find(|it| it.answer() == Some(&false)) {
        return Err(format!("a worker has the task {}, and does not see its data", read.input));
    }
    check_periods(history, has_exact_clocks)
}

/// A period is tried until it is finished, and never after that. Only a period that has passed is left out.
fn check_periods(history: &History, has_exact_clocks: bool) -> Result<(), String> {
    let all = Held::all(history, Queue::Ticks);
    for (held, next) in all.iter().zip(all.iter().skip(1)) {
        let (due, next_due, ends) = (held.claim.due_ms, next.claim.due_ms, held.possible_ends());
        let is_done = |end: &ReportKind| matches!(end, ReportKind::Done(_));
        let what = if next_due % PERIOD_MS != 0 || next_due < due {
            "is due outside its schedule"
        } else if next_due == due && ends.iter().all(is_done) {
            "has fired twice in one period"
        } else if next_due > due && !ends.iter().any(is_done) {
            "has left a period unfinished"
        } else if has_exact_clocks && finds_no_period(history, held, next) {
            "has left a period out"
        } else {
            continue;
        };
        return Err(format!("the periodic task {what}\n{held:?}\nthe next claim: {next:?}"));
    }
    Ok(())
}

/// Whether a claim between two runs got nothing, although the period after the first had begun.
fn finds_no_period(history: &History, held: &Held<'_>, next: &Held<'_>) -> bool {
    let next_period = Duration::from_millis(held.claim.due_ms + PERIOD_MS);
    let mut empty = history
        .claims
        .iter()
        .filter(|it| it.input.queue == Queue::Ticks && it.answer() == Some(&None));
    next.claim.at.number == 1
        && empty.any(|claim| {
            claim.began >= next_period
                && held.ends().any(|it| it.is_accepted() && it.precedes(claim))
                && claim.precedes(next.operation)
        })
}

/// Each task has ended as its workers were told, and is there exactly if its data is.
pub(super) fn check_ends(
    history: &History,
    reading: &Operation<(), Audit>,
    audit: &Audit,
) -> Result<(), String> {
    let (all, mut unseen) = (Held::all(history, Queue::Jobs), 0);
    for (number, (task, (end, has_data))) in history.tasks.iter().zip(&audit.tasks).enumerate() {
        let named = |what: &str| format!("the task {number} {what}\n{task:?}");
        check_adds(number, end.is_some(), history).map_err(named)?;
        if task.has_data && *has_data != end.is_some() {
            return Err(named(
                "is there without the data of its transaction, or the data without it",
            ));
        }
        let claims: Vec<&Held<'_>> = all.iter().filter(|it| it.claim.task == number).collect();
        match end {
            Some(end) => unseen += follow(task, &claims, end).map_err(|what| named(&what))?,
            None if claims.iter().any(|it| it.operation.precedes(reading)) => {
                return Err(named("was claimed, and is lost"));
            }
            None => {}
        }
    }
    let lost = history.claims.iter().filter(|it| it.input.queue == Queue::Jobs && it.is_unknown());
    if unseen > lost.count() {
        return Err(format!(
            "tasks have used {unseen} tries that no worker got, and fewer replies were lost"
        ));
    }
    let runs = || history.reports.iter().filter(|it| it.input.finishes_a_period());
    let certain = runs().filter(|it| it.is_accepted() && it.precedes(reading)).count();
    let possible = runs().filter(|it| it.may_be_accepted()).count();
    match (certain..=possible).contains(&audit.periods) {
        true => Ok(()),
        false => {
            Err(format!("{} periods are counted, and not {certain} to {possible}", audit.periods))
        }
    }
}

fn check_adds(number: usize, is_there: bool, history: &History) -> Result<(), &'static str> {
    let adds = || history.adds.iter().filter(|it| it.input == number);
    if adds().filter(|it| it.is_accepted()).count() > 1 {
        Err("was added twice")
    } else if !is_there && adds().any(|it| it.answer().is_some()) {
        Err("was acknowledged, and is lost")
    } else if is_there && !adds().any(Operation::may_be_accepted) {
        Err("was refused, and is there")
    } else {
        Ok(())
    }
}

/// Takes the model through the claims of a task to its end. Returns the least number of claims whose replies were lost.
fn follow(task: &Task, claims: &[&Held<'_>], end: &Progress) -> Result<usize, String> {
    let (mut possible, mut unseen) = (vec![Try::first(0, false, Vec::new())], 0);
    let seen = claims.iter().map(|it| (Progress::Open(it.claim.at.clone()), it.possible_ends()));
    for (progress, ends) in seen.chain([(end.clone(), Vec::new())]) {
        let after_a_lost_claim = |it: &Progress| match it {
            Progress::Open(at) => Some(at.after(&LEASE_ENDED, task)),
            _ => None,
        };
        let distance = |from: &Progress| {
            std::iter::successors(Some(from.clone()), after_a_lost_claim)
                .position(|it| it == progress)
        };
        unseen += possible.iter().filter_map(distance).min().ok_or_else(|| {
            format!("is at {progress:?}, which does not follow from its reports\nthey lead to {possible:?}")
        })?;
        if let Progress::Open(at) = &progress {
            possible = ends.iter().map(|end| at.after(end, task)).collect();
        }
    }
    Ok(unseen)
}

pub(super) fn tally(history: &History) -> Vec<(&'static str, usize)> {
    let audited = history.final_audit().map_or(&[][..], |(_, audit)| &audit.tasks);
    let mut ends = SortedMap::from(
        ["tasks done", "tasks dead", "sagas done", "sagas undone", "sagas stuck"].map(|it| (it, 0)),
    );
    for (task, (end, _)) in history.tasks.iter().zip(audited) {
        let name = match end {
            Some(Progress::Done(_)) if task.steps.is_none() => "tasks done",
            Some(Progress::Done(_)) => "sagas done",
            Some(Progress::Dead) => "tasks dead",
            Some(Progress::Undone) => "sagas undone",
            Some(Progress::Stuck(_)) => "sagas stuck",
            Some(Progress::Open(_)) | None => continue,
        };
        *ends.entry(name).or_default() += 1;
    }
    let with_data = || history.adds.iter().filter(|it| history.tasks[it.input].has_data);
    let others = [
        ("tasks added with data", with_data().filter(|it| it.is_accepted()).count()),
        (
            "tasks added with data, of unknown outcome",
            with_data().filter(|it| it.is_unknown()).count(),
        ),
        ("tasks added again", history.adds.iter().filter(|it| it.answer() == Some(&false)).count()),
        ("task claims woken", history.wake_ups),
        (
            "task claims of unknown outcome",
            history.claims.iter().filter(|it| it.is_unknown()).count(),
        ),
        (
            "task tokens refused",
            history.reports.iter().filter(|it| it.answer() == Some(&false)).count(),
        ),
        ("task periods finished", history.periods_finished_since(Duration::ZERO)),
    ];
    ends.into_iter().chain(others).collect()
}
