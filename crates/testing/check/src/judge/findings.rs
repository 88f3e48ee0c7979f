//! What a judge has found, in words and as a picture.

use std::fmt;
use std::time::Duration;

use quorate_core::SortedMap;

use crate::judge::{ClientNumber, Op};

/// How many findings of one anomaly are kept. The others are counted.
const KEPT_MAX: usize = 100;
/// How many items a sentence lists.
pub(crate) const LISTED_MAX: usize = 8;

/// One operation of a counterexample, as a bar over time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bar {
    /// Who asked.
    pub client: ClientNumber,
    /// When it was invoked.
    pub from: Duration,
    /// When it was answered, if it was.
    pub to: Option<Duration>,
    /// What was asked and answered.
    pub text: String,
    /// Whether the finding is about it. The others are shown for context.
    pub is_suspect: bool,
}

/// Why the bar with the index `from` comes before that with the index `to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrow {
    /// The earlier one.
    pub from: usize,
    /// The later one.
    pub to: usize,
    /// The kind of dependency.
    pub label: &'static str,
}

/// The operations of a counterexample. It is empty if the words say all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Picture {
    /// The operations.
    pub bars: Vec<Bar>,
    /// Their dependencies.
    pub arrows: Vec<Arrow>,
}

/// One thing that is wrong with a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What this is called: `lost`, `G1a`, `not-linearizable`.
    pub anomaly: &'static str,
    /// What was seen, for people.
    pub what: String,
    /// Whether later reads can make it good: what has not arrived yet.
    pub may_pass: bool,
    /// The operations that show it.
    pub picture: Picture,
}

/// All that a judge found. Nothing: the history is valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// What is wrong, the first found first; at most a hundred of each anomaly.
    pub wrong: Vec<Finding>,
    /// How often each anomaly was found.
    pub counts: SortedMap<&'static str, usize>,
    /// What could not be decided, and why.
    pub undecided: Option<String>,
}

impl Bar {
    /// An operation that a finding is about.
    pub fn of<Q, A>(op: &Op<Q, A>, text: String) -> Self {
        Bar { client: op.client, from: op.invoked, to: op.answered_at(), text, is_suspect: true }
    }
}

impl Picture {
    /// Bars without arrows.
    pub fn of(bars: impl IntoIterator<Item = Bar>) -> Self {
        Picture { bars: bars.into_iter().collect(), arrows: Vec::new() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.anomaly, self.what)
    }
}

impl Findings {
    /// Notes what nothing can make good.
    pub fn wrong(&mut self, anomaly: &'static str, what: impl Into<String>) {
        self.shown(anomaly, what.into(), Picture::default());
    }

    /// The same, with the operations that show it.
    pub fn shown(&mut self, anomaly: &'static str, what: String, picture: Picture) {
        self.add(Finding { anomaly, what, may_pass: false, picture });
    }

    /// Notes what is missing so far.
    pub fn missing(&mut self, anomaly: &'static str, what: impl Into<String>) {
        let (what, picture) = (what.into(), Picture::default());
        self.add(Finding { anomaly, what, may_pass: true, picture });
    }

    /// Whether the check ran to its end, and found nothing.
    pub fn is_valid(&self) -> bool {
        self.wrong.is_empty() && self.undecided.is_none()
    }

    /// Whether another read could change the findings.
    pub fn may_pass(&self) -> bool {
        !self.wrong.is_empty() && self.wrong.iter().all(|finding| finding.may_pass)
    }

    /// The names of what was found, each once.
    pub fn anomalies(&self) -> Vec<&'static str> {
        self.counts.keys().copied().collect()
    }

    /// The first finding of each anomaly, and how many there are of it.
    pub fn examples(&self) -> impl Iterator<Item = (&Finding, usize)> {
        self.counts.iter().filter_map(|(anomaly, count)| {
            Some((self.wrong.iter().find(|it| it.anomaly == *anomaly)?, *count))
        })
    }

    /// The same findings, with another name for one anomaly.
    #[must_use]
    pub fn renamed(mut self, old: &str, new: &'static str) -> Self {
        self.wrong.iter_mut().filter(|it| it.anomaly == old).for_each(|it| it.anomaly = new);
        if let Some(count) = self.counts.remove(old) {
            *self.counts.entry(new).or_default() += count;
        }
        self
    }

    fn add(&mut self, finding: Finding) {
        let count = self.counts.entry(finding.anomaly).or_default();
        *count += 1;
        if *count <= KEPT_MAX {
            self.wrong.push(finding);
        }
    }
}

/// The first few of many, and how many there are.
pub(crate) fn listed<T: fmt::Display>(all: impl IntoIterator<Item = T>) -> String {
    let mut all = all.into_iter();
    let shown: Vec<String> = all.by_ref().take(LISTED_MAX).map(|one| one.to_string()).collect();
    match (shown.join(", "), all.count()) {
        (shown, 0) => shown,
        (shown, more) => format!("{shown} and {more} more"),
    }
}
