//! The findings about a node's settings, and the rule for its start.

use std::fmt;

/// A longer name is cut off. It may be a line of some other file.
const NAME_CHARS_MAX: usize = 100;

/// How a setting is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It takes effect.
    Honoured,
    /// It is ignored. That cannot lose data, split a cluster, open access or change an answer.
    Harmless,
    /// Quorate cannot do what it asks for.
    Refused,
}

/// Where a setting is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A file's path, and a line from 1 on.
    Line(String, usize),
    /// A variable of the environment.
    Variable,
    /// The command line.
    Flag,
}

/// A setting without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The name as the user wrote it, such as `maxmemory`, `ETCD_PROXY` or `--proxy`. It is safe to print.
    pub name: String,
    /// Where the name stands.
    pub place: Place,
}

/// The verdict on one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The setting.
    pub origin: Origin,
    /// Its treatment in a new cluster.
    pub verdict: Verdict,
    /// The reason, or the effect. It never holds the setting's value.
    pub reason: String,
    /// Whether earlier releases ignored the setting, and this version does not.
    pub was_ignored: bool,
}

/// The findings about one node's settings. The default is a review for a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    is_waiting: bool,
    findings: Vec<Finding>,
}

impl Verdict {
    /// The verdict in tables and in output.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Honoured => "honoured",
            Verdict::Harmless => "harmless",
            Verdict::Refused => "refused",
        }
    }
}

impl Origin {
    /// Shortens the name, and escapes its control characters.
    pub fn new(name: &str, place: Place) -> Self {
        let name = name.chars().take(NAME_CHARS_MAX).flat_map(char::escape_debug).collect();
        Origin { name, place }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Line(file, line) => write!(f, "{file}, line {line}: {}", self.name),
            Place::Variable | Place::Flag => f.write_str(&self.name),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.origin, self.reason)
    }
}

impl Review {
    /// `is_waiting` says whether the cluster still ignores the settings that its earlier release ignored.
    pub fn new(is_waiting: bool) -> Self {
        Review { is_waiting, findings: Vec::new() }
    }

    /// Whether the settings that earlier releases ignored have no effect on this node.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Notes a setting that takes effect, as it did in earlier releases.
    pub fn honour(&mut self, origin: Origin, effect: &str) {
        self.note(origin, Verdict::Honoured, effect, false);
    }

    /// Notes a setting that earlier releases ignored, and that this version honours. Returns false if it must wait.
    #[must_use]
    pub fn takes_effect(&mut self, origin: Origin, effect: &str) -> bool {
        self.note(origin, Verdict::Honoured, effect, true);
        !self.is_waiting
    }

    /// Notes a harmless setting.
    pub fn ignore(&mut self, origin: Origin, reason: &str) {
        self.note(origin, Verdict::Harmless, reason, false);
    }

    /// Notes a refused setting that earlier releases ignored. The caller goes on without it.
    pub fn refuse(&mut self, origin: Origin, reason: &str) {
        self.note(origin, Verdict::Refused, reason, true);
    }

    /// Notes a setting with which earlier releases did not start either. It stops every node.
    pub fn refuse_always(&mut self, origin: Origin, reason: &str) {
        self.note(origin, Verdict::Refused, reason, false);
    }

    /// Removes the finding about a setting, so that it can be judged again.
    pub fn withdraw(&mut self, origin: &Origin) {
        self.findings.retain(|it| it.origin != *origin);
    }

    /// Adds the findings of another review.
    pub fn include(&mut self, other: &Review) {
        self.findings.extend_from_slice(&other.findings);
    }

    /// All findings, in the order in which they were noted.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// The message with which the node stops, with one line for each refused setting. None if it may start.
    pub fn refusal(&self) -> Option<String> {
        let mut lines = Vec::new();
        for finding in &self.findings {
            if finding.verdict == Verdict::Refused && !(finding.was_ignored && self.is_waiting) {
                lines.push(finding.to_string());
            }
        }
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    fn note(&mut self, origin: Origin, verdict: Verdict, reason: &str, was_ignored: bool) {
        self.findings.push(Finding { origin, verdict, reason: reason.into(), was_ignored });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_setting_that_was_ignored_can_wait() {
        let origin = |line| Origin::new("a\n", Place::Line("f".into(), line));
        for is_waiting in [false, true] {
            let mut review = Review::new(is_waiting);
            assert_eq!(review.takes_effect(origin(1), "it works"), !is_waiting);
            review.ignore(origin(2), "no need");
            assert_eq!(review.refusal(), None);
            review.refuse(origin(3), "no way");
            assert_eq!(review.refusal(), (!is_waiting).then(|| "f, line 3: a\\n: no way".into()));
            review.refuse_always(origin(4), "never");
            assert!(review.refusal().is_some_and(|it| it.ends_with("line 4: a\\n: never")));
        }
    }
}
