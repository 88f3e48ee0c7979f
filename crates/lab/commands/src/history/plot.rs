//! The pictures of a report, as SVG: latency over time, a counterexample, and the curves of a long run.

use quorate_check::file::{Ending, FaultEvent, Timing};
use quorate_check::judge::{Arrow, Bar, Picture};
use quorate_core::SortedSet;
use quorate_trace::diagram::escape;

const WIDTH: f64 = 960.0;
/// The edges of the latency plot.
const LEFT: f64 = 60.0;
const RIGHT: f64 = WIDTH - 20.0;
const TOP: f64 = 64.0;
const BOTTOM: f64 = 340.0;
/// The latencies at its grid lines, from the bottom up.
const DECADES: [&str; 6] = ["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"];
/// The height of a row of a counterexample.
const ROW: f64 = 44.0;
const BARS_LEFT: f64 = 150.0;
const LABEL_CHARACTERS_MAX: usize = 110;
/// The colours of curves. Readers with a colour deficiency can tell the first seven apart.
const COLOURS: [&str; 8] =
    ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#888", "#8c564b"];
/// How many points of one curve are drawn.
const POINTS_MAX: usize = 400;

/// One curve of a picture.
pub(crate) struct Line<'a> {
    pub(crate) label: &'a str,
    /// Seconds, and the value then.
    pub(crate) points: &'a [(f64, f64)],
    pub(crate) is_dashed: bool,
}

/// Whether an event of the nemesis ends a fault.
pub(super) fn is_end(fault: &FaultEvent) -> bool {
    ["heal", "stop", "resume"].iter().any(|word| fault.name.starts_with(word))
}

/// One dot for all operations that fall on it, so the size of the picture is bounded.
pub(super) fn latencies(timings: &[Timing], faults: &[FaultEvent]) -> String {
    let first = timings.iter().map(|it| it.invoked_ns).min().unwrap_or(0);
    let span = timings.iter().map(|it| it.completed_ns - first).max().unwrap_or(0).max(1) as f64;
    let x = |ns: u64| LEFT + (RIGHT - LEFT) * (ns.saturating_sub(first) as f64 / span).min(1.0);
    let y = |decades: f64| {
        BOTTOM - (BOTTOM - TOP) * (decades / (DECADES.len() - 1) as f64).clamp(0.0, 1.0)
    };
    let mut svg = open(BOTTOM + 30.0, "latency over time");
    let mut labelled = f64::MIN;
    for (index, fault) in faults.iter().enumerate().filter(|(_, fault)| !is_end(fault)) {
        let (from, to) =
            (x(fault.at_ns), faults.get(index + 1).map_or(RIGHT, |next| x(next.at_ns)));
        let (name, width, height) = (escape(&fault.name), (to - from).max(1.0), BOTTOM - TOP);
        svg += &format!(
            "<rect class=\"fault\" x=\"{from:.1}\" y=\"{TOP}\" width=\"{width:.1}\" height=\"{height}\">\
             <title>{name} {}</title></rect>",
            escape(&fault.detail)
        );
        if from > labelled + 12.0 {
            svg += &format!(
                "<text transform=\"translate({:.1} {}) rotate(-60)\">{name}</text>",
                from + 4.0,
                TOP - 3.0
            );
            labelled = from;
        }
    }
    for (decade, label) in DECADES.iter().enumerate() {
        let at = y(decade as f64);
        svg += &format!("<path class=\"grid\" d=\"M{LEFT} {at}H{RIGHT}\"/>");
        svg += &text(LEFT - 6.0, at + 4.0, "end", label);
    }
    for part in (0..=5).map(|fifth| f64::from(fifth) / 5.0) {
        let seconds = (first as f64 + span * part) / 1e9;
        let label = format!("{seconds:.0$} s", (11.0 - span.log10()).clamp(0.0, 9.0) as usize);
        svg += &text(LEFT + (RIGHT - LEFT) * part, BOTTOM + 20.0, "middle", &label);
    }
    let shown = |timing: &Timing| if timing.is_unmatched { Ending::Ok } else { timing.ending };
    for (ending, class) in
        [(Ending::Failed, "failed"), (Ending::Ok, "ok"), (Ending::Unknown, "unknown")]
    {
        let dots = timings.iter().filter(|it| shown(it) == ending).map(|it| {
            let decades = ((it.completed_ns - it.invoked_ns).max(1) as f64 / 1e5).log10();
            (x(it.invoked_ns) as u16 & !1, y(decades) as u16 & !1)
        });
        let mut distinct = SortedSet::new();
        distinct.extend(dots);
        let path = String::from_iter(distinct.iter().map(|(x, y)| format!("M{x} {y}h0")));
        svg += &format!("<path class=\"dots {class}\" d=\"{path}\"/>");
    }
    svg + "</svg>"
}

/// A row for each operation. Only the order of the times counts, so that short operations stay visible beside long ones.
pub(super) fn counterexample(picture: &Picture, has_times: bool) -> String {
    let times = SortedSet::from_iter(
        picture.bars.iter().flat_map(|bar| bar.to.into_iter().chain([bar.from])),
    );
    let x = |time| {
        BARS_LEFT + (RIGHT - BARS_LEFT) * times.range(..time).count() as f64 / times.len() as f64
    };
    let extent = |bar: &Bar| (x(bar.from), bar.to.map_or(RIGHT, x).max(x(bar.from) + 4.0));
    let y = |row: usize| ROW * row as f64 + 28.0;
    let mut svg = open(y(picture.bars.len()) - 16.0, "the operations of the counterexample");
    svg += "<marker id=\"head\" viewBox=\"0 0 8 8\" refX=\"8\" refY=\"4\" markerWidth=\"8\" markerHeight=\"8\" \
            orient=\"auto\"><path d=\"M0 0L8 4L0 8z\" fill=\"currentColor\"/></marker>";
    for (row, bar) in picture.bars.iter().enumerate() {
        let ((from, to), at) = (extent(bar), y(row));
        let colour = if bar.is_suspect { "suspect" } else { "ok" };
        let open = if bar.to.is_none() { " open" } else { "" };
        let time =
            if has_times { format!(", {:.3} s", bar.from.as_secs_f64()) } else { String::new() };
        svg += &format!(
            "<path class=\"grid\" d=\"M{BARS_LEFT} {at}H{RIGHT}\"/>\
             <rect class=\"bar {colour}{open}\" x=\"{from:.1}\" y=\"{}\" width=\"{:.1}\" height=\"10\" rx=\"3\"/>",
            at - 5.0,
            to - from
        );
        svg += &text(0.0, at + 4.0, "start", &format!("process {}{time}", bar.client.0));
        let label = String::from_iter(bar.text.chars().take(LABEL_CHARACTERS_MAX));
        let fits = from + 6.5 * label.chars().count() as f64 <= WIDTH;
        svg += &text(
            if fits { from } else { RIGHT },
            at - 10.0,
            if fits { "start" } else { "end" },
            &label,
        );
    }
    for &Arrow { from, to, label } in &picture.arrows {
        // An arrow back up leaves further right, so that it does not cover the one down.
        let (share, side) = if from < to { (0.75, 1.0) } else { (0.95, -1.0) };
        let point = |row: usize| {
            extent(&picture.bars[row]).0 * (1.0 - share) + extent(&picture.bars[row]).1 * share
        };
        let (x1, y1, x2, y2) = (point(from), y(from) + 5.0 * side, point(to), y(to) - 5.0 * side);
        svg += &format!("<path class=\"arrow\" d=\"M{x1:.1} {y1}L{x2:.1} {y2}\"/>");
        svg += &text(0.7 * x1 + 0.3 * x2 + 6.0, 0.7 * y1 + 0.3 * y2 + 4.0, "start", label);
    }
    svg + "</svg>"
}

/// Curves over time, with axes that begin at zero. Where a curve has too many points, the highest of each group is drawn.
pub(crate) fn curves(name: &str, lines: &[Line<'_>]) -> String {
    let (top, bottom, right) = (10.0, 210.0, RIGHT - 70.0);
    let (mut seconds_max, mut value_max) = (1.0_f64, 1.0_f64);
    for (seconds, value) in lines.iter().flat_map(|line| line.points) {
        (seconds_max, value_max) = (seconds_max.max(*seconds), value_max.max(*value));
    }
    let (unit, unit_seconds) = if seconds_max > 7_200.0 { ("h", 3_600.0) } else { ("min", 60.0) };
    let mut svg = open(bottom + 30.0, name);
    for part in [0.0, 0.25, 0.5, 0.75, 1.0] {
        let at = bottom - (bottom - top) * part;
        svg += &format!("<path class=\"grid\" d=\"M{LEFT} {at}H{right}\"/>");
        svg += &text(LEFT - 6.0, at + 4.0, "end", &format!("{:.1}", value_max * part));
        let time = format!("{:.1} {unit}", seconds_max * part / unit_seconds);
        svg += &text(LEFT + (right - LEFT) * part, bottom + 20.0, "middle", &time);
    }
    for (index, line) in lines.iter().enumerate() {
        let at = top + 6.0 + 16.0 * index as f64;
        // The path begins with its sample in the legend.
        let mut path = format!("M{} {at}h20M", right + 8.0);
        for group in line.points.chunks(line.points.len().div_ceil(POINTS_MAX).max(1)) {
            let value = group.iter().map(|point| point.1).fold(0.0, f64::max);
            let x = LEFT + (right - LEFT) * group[0].0 / seconds_max;
            path += &format!(" {x:.1} {:.1}", bottom - (bottom - top) * value / value_max);
        }
        let (colour, dashes) =
            (COLOURS[index % COLOURS.len()], if line.is_dashed { "4 3" } else { "none" });
        svg += &format!(
            "<path d=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\" stroke-dasharray=\"{dashes}\"/>"
        );
        svg += &text(right + 32.0, at + 4.0, "start", line.label);
    }
    svg + "</svg>"
}

fn open(height: f64, name: &str) -> String {
    format!("<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{name}\">")
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{}</text>", escape(text))
}
