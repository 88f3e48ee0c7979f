//! Whether a curve levels off.
//!
//! The first quarter of a run is its warm-up. Each further quarter has a *level*: the median of its values, which a spike or a
//! sawtooth hardly moves. A leak raises the level from each quarter to the next.

/// A shorter run shows mostly how caches and buffers fill.
pub(super) const SECONDS_MIN: f64 = 3_600.0;
/// How many values a curve needs, so that each quarter has a median of five.
pub(super) const POINTS_MIN: usize = 20;

/// The verdict on a curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trend {
    /// The last quarter is no higher than an earlier one, within the tolerance.
    Level,
    /// Each quarter is higher than the one before, or the last is above the bound.
    Grows,
    /// Only the last quarter is higher. That may be a single step, or the start of a leak.
    RoseLate,
    TooShort,
}

/// What a curve may do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// From one quarter to the next, it may rise by this share of its level or by this amount, whichever is more.
    Tolerance { share: f64, amount: f64 },
    /// It grows by design, but not beyond this value.
    Bound(f64),
}

/// Judges a curve. Each point has its seconds since the start of the run, and its value.
pub(super) fn judge(points: &[(f64, f64)], rule: Rule) -> Trend {
    let is_long = points.len() >= POINTS_MIN && points[points.len() - 1].0 >= SECONDS_MIN;
    let Some([second, third, last]) = levels(points).filter(|_| is_long) else {
        return Trend::TooShort;
    };
    match rule {
        Rule::Bound(bound) if last > bound => Trend::Grows,
        Rule::Bound(_) => Trend::Level,
        Rule::Tolerance { share, amount } => {
            let rises = |from: f64, to: f64| to - from > amount.max(share * from);
            match (rises(second, third), rises(second.max(third), last)) {
                (_, false) => Trend::Level,
                (true, true) => Trend::Grows,
                (false, true) => Trend::RoseLate,
            }
        }
    }
}

/// The levels of the last three quarters, if each has a point.
pub(super) fn levels(points: &[(f64, f64)]) -> Option<[f64; 3]> {
    let level = |quarter: usize| {
        let part = &points[points.len() * quarter / 4..points.len() * (quarter + 1) / 4];
        quantile(part.iter().map(|point| point.1).collect(), 0.5)
    };
    Some([level(1)?, level(2)?, level(3)?])
}

/// The value that this share of the values is below. The share is less than 1.
pub(super) fn quantile(mut values: Vec<f64>, share: f64) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    values.get((values.len() as f64 * share) as usize).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: Rule = Rule::Tolerance { share: 0.05, amount: 2.0 };

    /// A curve of two hours, with a point every two minutes. `value` gets the minute.
    fn curve(value: fn(f64) -> f64) -> Vec<(f64, f64)> {
        (1..=60)
            .map(|it| f64::from(it) * 2.0)
            .map(|minute| (minute * 60.0, value(minute)))
            .collect()
    }

    #[test]
    fn a_leak_is_caught_also_under_a_sawtooth_and_after_a_high_start() {
        let leaks: [fn(f64) -> f64; 4] = [
            |minute| 100.0 + minute / 4.0,
            |minute| 100.0 + minute / 2.0 + 4.0 * (minute % 10.0),
            |minute| if minute < 20.0 { 900.0 } else { minute },
            |minute| 100.0 + 20.0 * (minute / 25.0).floor(),
        ];
        for (index, leak) in leaks.into_iter().enumerate() {
            assert_eq!(judge(&curve(leak), RULE), Trend::Grows, "curve {index}");
        }
    }

    #[test]
    fn a_warm_up_a_sawtooth_spikes_a_dip_and_noise_are_no_leaks() {
        let healthy: [fn(f64) -> f64; 6] = [
            |_| 0.0,
            |minute| 10.0 * minute.min(70.0),
            |minute| 100.0 + 10.0 * (minute % 10.0),
            |minute| if minute > 110.0 { 900.0 } else { 100.0 },
            |minute| if (60.0..90.0).contains(&minute) { 50.0 } else { 100.0 },
            |minute| 5.0 + minute / 30.0,
        ];
        for (index, value) in healthy.into_iter().enumerate() {
            assert_eq!(judge(&curve(value), RULE), Trend::Level, "curve {index}");
        }
    }

    #[test]
    fn a_rise_in_only_the_last_quarter_is_not_decided() {
        assert_eq!(judge(&curve(|minute| minute.max(90.0)), RULE), Trend::RoseLate);
    }

    #[test]
    fn a_short_run_or_one_with_few_points_is_not_decided_whatever_it_shows() {
        for points in [curve(|_| 1.0), curve(|minute| minute)] {
            assert_eq!(judge(&[], RULE), Trend::TooShort);
            assert_eq!(judge(&points[..29], RULE), Trend::TooShort);
            assert_eq!(judge(&points[41..], RULE), Trend::TooShort);
            assert_ne!(judge(&points[..30], RULE), Trend::TooShort);
        }
    }

    #[test]
    fn a_bounded_curve_may_grow_up_to_its_bound() {
        assert_eq!(judge(&curve(|minute| minute), Rule::Bound(120.0)), Trend::Level);
        assert_eq!(judge(&curve(|minute| minute), Rule::Bound(100.0)), Trend::Grows);
    }
}
