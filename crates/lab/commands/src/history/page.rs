//! The report: one page without scripts, which loads nothing. Every text of the history is escaped.

use std::path::Path;

use quorate_check::file::Checked;
use quorate_quoting as quoting;
use quorate_terminal::CommandError;
use quorate_trace::diagram::escape;

use super::{Judged, Verdict, plot};
use crate::grouped;

/// How many faults the table lists.
const FAULTS_MAX: usize = 500;

const STYLE: &str = "
:root { color-scheme: light dark; --ok: #2a7ab8; --failed: #9a9a9a; --unknown: #e08a00; --bad: #d33; --good: #2c8c4a }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 62rem; margin: 2rem auto; padding: 0 1rem }
h1 { font-size: 1.4rem; overflow-wrap: anywhere } h2 { font-size: 1.15rem; margin-top: 2rem }
pre { padding: .7rem; background: #8882; overflow-x: auto; font-size: .85rem }
pre.wrapped { white-space: pre-wrap; overflow-wrap: anywhere }
figure { margin: 0; overflow-x: auto } svg { min-width: 46rem; font-size: 12px } text { fill: currentColor }
td, th { text-align: left; padding: 0 1.5rem 0 0 }
.verdict { padding: .6rem 1rem; border-left: .4rem solid var(--unknown); background: #8882; font-size: 1.1rem }
.verdict.valid { border-color: var(--good) } .verdict.invalid { border-color: var(--bad) }
.ok { color: var(--ok) } .failed { color: var(--failed) } .unknown { color: var(--unknown) } .suspect { color: var(--bad) }
.dots { stroke: currentColor; stroke-width: 3; stroke-linecap: round; fill: none }
.grid { stroke: #8884 } .fault { fill: #8883 } .bar { fill: currentColor } .open { opacity: .4 }
.arrow { stroke: currentColor; fill: none; marker-end: url(#head) }
";

pub(crate) fn write(file: &Path, page: &str) -> Result<(), CommandError> {
    std::fs::write(file, page).map_err(|error| {
        CommandError::Misuse(format!("cannot write {}: {error}", quoting::path(file)))
    })
}

pub(super) fn render(judged: &Judged) -> String {
    frame(&judged.title, judged.verdict(), &judged.reason(), &judged.command, &details(judged))
}

/// The whole page around `body`, which is HTML.
pub(crate) fn frame(
    title: &str,
    verdict: Verdict,
    reason: &str,
    command: &str,
    body: &str,
) -> String {
    let banner = banner(verdict, reason);
    let (title, verdict, command) = (escape(title), verdict.name(), escape(command));
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{verdict}: {title}</title><style>{STYLE}</style>\n<h1>{title}</h1>\n\
         {banner}<p>To repeat it:</p><pre class=\"wrapped\">{command}</pre>\n{body}</html>\n"
    )
}

pub(super) fn banner(verdict: Verdict, reason: &str) -> String {
    let verdict = verdict.name();
    format!("<p class=\"verdict {verdict}\"><strong>{verdict}</strong>: {}</p>\n", escape(reason))
}

/// The counts, latencies, counterexamples and faults of one history.
pub(super) fn details(judged: &Judged) -> String {
    let mut page = format!("<p>{}.</p>\n", escape(&judged.summary()));
    let Checked { findings, timings, faults, has_times, .. } = &judged.checked;
    if *has_times && !timings.is_empty() {
        page += &format!(
            "<h2>Latency and faults</h2>\n<p>Each dot is an operation, at the time of its invocation: \
             <span class=\"ok\">● ok or unmatched</span>, <span class=\"failed\">● failed</span> (it did not happen), \
             <span class=\"unknown\">● unknown</span>. Faults are shaded.</p>\n<figure>{}</figure>\n",
            plot::latencies(timings, faults)
        );
    }
    for (finding, count) in findings.examples() {
        let more = if count > 1 {
            format!(", the first of {}", grouped(count as u64))
        } else {
            String::new()
        };
        page += &format!("<h2>{}{more}</h2>\n", finding.anomaly);
        if !finding.picture.bars.is_empty() {
            page += &format!(
                "<p>Each bar is an operation, from its invocation to its answer. Time runs to the right, not to scale.</p>\n\
                 <figure>{}</figure>\n",
                plot::counterexample(&finding.picture, *has_times)
            );
        }
        let class = if finding.what.contains('\n') { "" } else { "wrapped" };
        page += &format!("<pre class=\"{class}\">{}</pre>\n", escape(&finding.what));
    }
    let rows = faults.iter().filter(|fault| !plot::is_end(fault)).take(FAULTS_MAX).map(|fault| {
        let seconds = fault.at_ns as f64 / 1e9;
        format!("<tr><td>{seconds:.1} s<td>{}<td>{}\n", escape(&fault.name), escape(&fault.detail))
    });
    let rows = String::from_iter(rows);
    if *has_times && !rows.is_empty() {
        page += &format!("<h2>Faults</h2>\n<table><tr><th>at<th>fault<th>where\n{rows}</table>\n");
    }
    page
}
