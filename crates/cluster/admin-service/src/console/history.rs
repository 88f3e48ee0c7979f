//! This node's rates and latencies over time, in a fixed amount of memory. A restart loses them.
//!
//! Times are ages by the steady clock, so the page can align the members even if their clocks differ.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_admin::console::millis;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::metrics::Traffic;
use quorate_frontend::process_stats;
use serde_json::{Value, json};

/// How often the counters are read.
pub(super) const STEP: Duration = Duration::from_secs(2);
/// For each resolution, how many steps make a point, and how many points are kept: five minutes, an hour and a day.
const RESOLUTIONS: [(u32, usize); 3] = [(1, 150), (15, 120), (300, 144)];
/// A point covers at least so many steps, and overlaps with its neighbours if need be. A single step has too few requests for a
/// steady line.
const STEPS_COVERED_MIN: u32 = 5;

/// The counters of all series at one moment.
#[derive(Clone, Debug)]
struct Reading {
    at: Instant,
    series: Vec<Traffic>,
}

/// One series between two readings.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Measure {
    per_second: f64,
    /// The median and the 99th percentile; none without a request.
    latency_ms: Option<[f64; 2]>,
}

/// All series between two readings.
#[derive(Clone, Debug)]
struct Point {
    end: Instant,
    measures: Vec<Measure>,
}

#[derive(Debug)]
struct Resolution {
    steps: u32,
    points_max: usize,
    /// Where the next point begins, and how many steps have passed since.
    begin: Reading,
    steps_taken: u32,
    points: VecDeque<Point>,
}

#[derive(Debug)]
pub(super) struct History {
    newest: Reading,
    /// The [`STEPS_COVERED_MIN`] readings before the newest.
    recent: VecDeque<Reading>,
    resolutions: [Resolution; RESOLUTIONS.len()],
}

impl History {
    pub(super) fn new(at: Instant, series: Vec<Traffic>) -> Self {
        let newest = Reading { at, series };
        let resolutions = RESOLUTIONS.map(|(steps, points_max)| Resolution {
            steps,
            points_max,
            begin: newest.clone(),
            steps_taken: 0,
            points: VecDeque::new(),
        });
        History { newest, recent: VecDeque::new(), resolutions }
    }

    pub(super) fn add(&mut self, at: Instant, series: Vec<Traffic>) {
        if self.recent.len() == STEPS_COVERED_MIN as usize {
            self.recent.pop_front();
        }
        self.recent.push_back(std::mem::replace(&mut self.newest, Reading { at, series }));
        for resolution in &mut self.resolutions {
            resolution.steps_taken += 1;
            if resolution.steps_taken < resolution.steps {
                continue;
            }
            if resolution.points.len() == resolution.points_max {
                resolution.points.pop_front();
            }
            resolution.points.push_back(resolution.next_point(&self.recent, &self.newest));
            (resolution.begin, resolution.steps_taken) = (self.newest.clone(), 0);
        }
    }

    /// The points of the finest resolution that covers the window. The last one may stand for fewer steps than the others.
    pub(super) fn to_json(&self, window: Duration, now: Instant) -> Value {
        let [.., coarsest] = &self.resolutions;
        let covers = |it: &&Resolution| STEP * it.steps * it.points_max as u32 >= window;
        let resolution = self.resolutions.iter().find(covers).unwrap_or(coarsest);
        let unfinished =
            (resolution.steps_taken > 0).then(|| resolution.next_point(&self.recent, &self.newest));
        let points = resolution.points.iter().chain(&unfinished);
        let points: Vec<&Point> = points.filter(|it| now - it.end <= window).collect();
        let series = self.newest.series.iter().enumerate().map(|(place, traffic)| {
            let measures = || points.iter().map(move |point| point.measures.get(place));
            let latency = |which: usize| -> Vec<Option<f64>> {
                measures().map(|it| Some(it?.latency_ms?[which])).collect()
            };
            let rates: Vec<_> = measures().map(|it| it.map(|it| it.per_second)).collect();
            json!({ "name": traffic.name, "per_second": rates, "p50_ms": latency(0), "p99_ms": latency(1) })
        });
        let ages: Vec<u64> = points.iter().map(|point| millis(now - point.end)).collect();
        json!({ "step_ms": millis(STEP * resolution.steps), "ages_ms": ages, "series": Vec::from_iter(series) })
    }

    /// The requests of all clients per second, at the last point; none before the first.
    pub(super) fn newest_rate(&self) -> Option<f64> {
        Some(self.resolutions[0].points.back()?.measures.first()?.per_second)
    }
}

impl Resolution {
    fn next_point(&self, recent: &VecDeque<Reading>, newest: &Reading) -> Point {
        let earlier = recent.front().filter(|_| self.steps_taken < STEPS_COVERED_MIN);
        Point::between(earlier.unwrap_or(&self.begin), newest)
    }
}

impl Point {
    fn between(begin: &Reading, end: &Reading) -> Self {
        let seconds = (end.at - begin.at).as_secs_f64().max(f64::EPSILON);
        let measure = |(before, now): (&Traffic, &Traffic)| {
            let grown = now.buckets.iter().zip(&before.buckets);
            let grown: Vec<_> =
                grown.map(|(now, old)| (now.0, now.1.saturating_sub(old.1))).collect();
            let latency = percentile_ms(&grown, 0.5).zip(percentile_ms(&grown, 0.99));
            Measure {
                per_second: rounded(now.requests.saturating_sub(before.requests) as f64 / seconds),
                latency_ms: latency.map(|(median, high)| [median, high]),
            }
        };
        Point { end: end.at, measures: begin.series.iter().zip(&end.series).map(measure).collect() }
    }
}

/// The counters of all clients together, of each client API, of the log's syncs, and of processor time.
pub(super) fn read(endpoints: &Endpoints) -> Vec<Traffic> {
    let apis: Vec<Traffic> = endpoints.api_metrics.iter().flat_map(|api| api.traffic()).collect();
    let mut all = Traffic::none("all");
    apis.iter().for_each(|api| all.add(api));
    // The rate of hundredths of a second is the percentage of one core.
    let requests = (100.0 * process_stats::worked_seconds().unwrap_or(0.0)) as u64;
    let cpu = Traffic { name: "cpu", requests, buckets: Vec::new() };
    [all]
        .into_iter()
        .chain(apis)
        .chain([Traffic::of("disk", &endpoints.runtime.syncs), cpu])
        .collect()
}

/// Interpolates within a bucket, as Prometheus does. A duration beyond the last bound counts as that bound.
fn percentile_ms(buckets: &[(f64, u64)], share: f64) -> Option<f64> {
    let mut rank = share * buckets.iter().map(|(_, count)| *count as f64).sum::<f64>();
    let mut lower = 0.0;
    for &(upper, count) in buckets {
        let count = count as f64;
        if count > 0.0 && rank <= count {
            let width = if upper.is_finite() { upper - lower } else { 0.0 };
            return Some(rounded(1000.0 * (lower + width * rank / count)));
        }
        (rank, lower) = (rank - count, upper);
    }
    None
}

/// More digits would only make the JSON longer.
fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(requests: u64) -> Vec<Traffic> {
        let buckets = vec![(0.001, 0), (0.003, requests), (f64::INFINITY, 0)];
        vec![Traffic { name: "all", requests, buckets }]
    }

    #[test]
    fn a_percentile_lies_within_its_bucket_and_is_absent_without_requests() {
        let buckets = [(0.001, 50), (0.003, 49), (f64::INFINITY, 1)];
        assert_eq!(percentile_ms(&buckets, 0.25), Some(0.5));
        assert_eq!(percentile_ms(&buckets, 0.99), Some(3.0));
        assert_eq!(percentile_ms(&buckets, 1.0), Some(3.0));
        assert_eq!(percentile_ms(&[(0.001, 0), (f64::INFINITY, 0)], 0.5), None);
    }

    #[test]
    fn the_history_of_two_days_is_as_long_as_that_of_one() {
        let start = Instant::now();
        let mut history = History::new(start, traffic(0));
        let steps = 2 * 24 * 1800;
        for step in 1..=steps {
            history.add(start + STEP * step, traffic(10 * u64::from(step)));
        }
        for (seconds, points, step_ms) in
            [(300, 150, 2_000), (3_600, 120, 30_000), (u64::MAX, 144, 600_000)]
        {
            let json = history.to_json(Duration::from_secs(seconds), start + STEP * steps);
            assert_eq!(json["step_ms"], step_ms);
            assert_eq!(json["series"][0]["per_second"], json!(vec![5.0; points]));
            assert_eq!(json["series"][0]["p50_ms"], json!(vec![2.0; points]));
        }
    }

    #[test]
    fn a_burst_counts_in_the_points_of_the_next_ten_seconds() {
        let start = Instant::now();
        let mut history = History::new(start, traffic(0));
        for step in 1..=11 {
            history.add(start + STEP * step, traffic(if step < 6 { 0 } else { 20 }));
        }
        let json = history.to_json(Duration::from_secs(13), start + STEP * 11);
        assert_eq!(json["series"][0]["per_second"], json!([0.0, 2.0, 2.0, 2.0, 2.0, 2.0, 0.0]));
    }

    #[test]
    fn a_young_node_has_a_point_in_every_window_and_no_latency_while_it_is_idle() {
        let start = Instant::now();
        let mut history = History::new(start, traffic(7));
        assert_eq!(history.newest_rate(), None);
        history.add(start + STEP, traffic(7));
        let json = history.to_json(Duration::from_secs(86_400), start + 2 * STEP);
        assert_eq!(json["ages_ms"], json!([2_000]));
        assert_eq!(json["series"][0]["per_second"], json!([0.0]));
        assert_eq!(json["series"][0]["p99_ms"], json!([null]));
    }
}
