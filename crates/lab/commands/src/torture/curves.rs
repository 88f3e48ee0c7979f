//! The curves of a long run: their rules, their table and their pictures.

use quorate_check::judge::Findings;
use quorate_terminal::table::{self, Align};
use quorate_torture::run::long::{Gauge, Reading};

use super::trend::{self, POINTS_MIN, Rule, SECONDS_MIN, Trend};
use crate::history::plot::{self, Line};

/// Each gauge with its name and its rule. Latency gets more room, because it depends on which nodes lead.
const GAUGES: [(Gauge, &str, Rule); 7] = [
    (Gauge::Memory, "memory (MiB)", Rule::Tolerance { share: 0.05, amount: 2.0 }),
    (Gauge::Threads, "threads", Rule::Tolerance { share: 0.0, amount: 2.0 }),
    (Gauge::Files, "open files", Rule::Tolerance { share: 0.05, amount: 5.0 }),
    (Gauge::Disk, "disk (MiB)", Rule::Tolerance { share: 0.1, amount: 2.0 }),
    // A log grows to about 400 MiB before it reuses its space, which takes days at a gentle rate.
    (Gauge::Wal, "write-ahead log (MiB)", Rule::Bound(512.0)),
    (Gauge::MeanLatency, "mean latency (ms)", Rule::Tolerance { share: 0.25, amount: 5.0 }),
    (Gauge::TailLatency, "p99 latency (ms)", Rule::Tolerance { share: 0.5, amount: 20.0 }),
];

/// The curves of each row of [`GAUGES`].
#[derive(Default)]
pub(super) struct Curves([Vec<Curve>; GAUGES.len()]);

struct Curve {
    subject: String,
    is_judged: bool,
    points: Vec<(f64, f64)>,
}

impl Curves {
    /// Adds a point, and returns its line for `curves.csv`.
    pub(super) fn add(&mut self, seconds: f64, reading: Reading) -> String {
        let Reading { gauge, subject, is_judged, value } = reading;
        let row = GAUGES.iter().position(|it| it.0 == gauge).expect("each gauge has a rule");
        let line = format!("{seconds:.0},{},{subject},{value:.2}\n", GAUGES[row].1);
        match self.0[row].iter_mut().find(|curve| curve.subject == subject) {
            Some(curve) => curve.points.push((seconds, value)),
            None => self.0[row].push(Curve { subject, is_judged, points: vec![(seconds, value)] }),
        }
        line
    }

    /// Adds the curves that do not level off to `findings`, and returns the table of all judged curves.
    pub(super) fn judge(&self, findings: &mut Findings) -> String {
        let mut rows = Vec::new();
        for ((_, name, rule), curves) in GAUGES.iter().zip(&self.0) {
            for Curve { subject, points, .. } in curves.iter().filter(|it| it.is_judged) {
                let (word, doubt) = match trend::judge(points, *rule) {
                    Trend::Level => ("levels off", None),
                    Trend::Grows => {
                        findings.wrong("grows", format!("{name} of {subject} does not level off"));
                        ("grows", None)
                    }
                    Trend::RoseLate => (
                        "rose late",
                        Some(format!(
                            "{name} of {subject} rose in the last quarter; run for longer"
                        )),
                    ),
                    Trend::TooShort => {
                        let minutes = SECONDS_MIN / 60.0;
                        (
                            "too short",
                            Some(format!(
                                "a trend needs {minutes} minutes and {POINTS_MIN} epochs"
                            )),
                        )
                    }
                };
                findings.undecided = findings.undecided.take().or(doubt);
                if let Some(levels) = trend::levels(points) {
                    let [second, third, last] = levels.map(|level| format!("{level:.1}"));
                    rows.push(vec![
                        (*name).into(),
                        subject.clone(),
                        second,
                        third,
                        last,
                        word.into(),
                    ]);
                }
            }
        }
        let header = [
            ("median of", Align::Left),
            ("in", Align::Left),
            ("2nd quarter", Align::Right),
            ("3rd", Align::Right),
            ("4th", Align::Right),
            ("trend", Align::Left),
        ];
        if rows.is_empty() { String::new() } else { table::render(&header, &rows) }
    }

    /// A picture for each gauge, as HTML.
    pub(super) fn pictures(&self) -> String {
        let mut html = String::from(
            "<p>Dashed curves are not judged: those of this command, and of nodes that faults restart.</p>\n",
        );
        for ((_, name, _), curves) in GAUGES.iter().zip(&self.0) {
            let lines = Vec::from_iter(curves.iter().map(|it| Line {
                label: &it.subject,
                points: &it.points,
                is_dashed: !it.is_judged,
            }));
            html += &format!("<h2>{name}</h2>\n<figure>{}</figure>\n", plot::curves(name, &lines));
        }
        html
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings of two hours in which one subject gains a file in each epoch.
    fn findings_if_it_leaks(leaking: &str) -> Findings {
        let (mut curves, mut findings) = (Curves::default(), Findings::default());
        for epoch in (1..=60).map(f64::from) {
            for (subject, is_judged) in [("n1", true), ("n5", false)] {
                let value = if subject == leaking { 100.0 + epoch } else { 100.0 };
                let reading =
                    Reading { gauge: Gauge::Files, subject: subject.into(), is_judged, value };
                curves.add(epoch * 120.0, reading);
            }
        }
        curves.judge(&mut findings);
        findings
    }

    #[test]
    fn one_leaked_file_in_each_epoch_makes_a_run_invalid_if_its_node_is_judged() {
        assert_eq!(findings_if_it_leaks("n1").wrong[0].what, "open files of n1 does not level off");
        assert!(findings_if_it_leaks("n5").is_valid());
    }
}
