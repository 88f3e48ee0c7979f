//! What attacks achieve, measured beside the formulas. Throughout, q is the attacker's share of the hash power, and z the depth.

use crate::curve::{Curve, Series};

/// The races for each point.
const RACES: u64 = 2_000;

/// One correct miner and the attacker. A block takes 16 s, so that the delay of messages hardly matters, as in the paper.
macro_rules! race {
    ($more:literal) => {
        concat!("nodes=2&attack=1&difficulty=14&lasts=0&patience=3600000&blocks=0&", $more)
    };
}

/// A run that ends immediately, and reports a formula.
macro_rules! formula {
    ($more:literal) => {
        concat!("nodes=2&lasts=0&patience=0&blocks=0&", $more)
    };
}

pub(super) const CURVES: &[Curve] = &[
    Curve {
        name: "reversal_by_depth",
        what: "How often a double spender with 30 % or 10 % of the hash power reverses a payment, by the blocks that the payee waits for. Nakamoto's Poisson formula is an approximation; the negative binomial one is exact.",
        vary: "confirmations",
        x: "confirmations",
        values: &[1, 2, 4, 6, 10],
        measure: "reversed",
        y: "probability of reversal",
        lines: &[
            Series { label: "30 %, measured", setup: race!("share=30") },
            Series { label: "30 %, exact", setup: formula!("share=30&formula=2") },
            Series { label: "30 %, Nakamoto", setup: formula!("share=30&formula=1") },
            Series { label: "10 %, measured", setup: race!("share=10") },
            Series { label: "10 %, Nakamoto", setup: formula!("share=10&formula=1") },
        ],
        seeds: RACES,
        holds: |lines| {
            is_near(&lines[0], &lines[1], sampling_error)?;
            is_near(&lines[3], &lines[4], sampling_error)?;
            if is_near(&lines[0], &lines[2], sampling_error).is_ok() {
                return Err("the races do not show the error of the Poisson formula".to_owned());
            }
            // Two values from the table in section 11 of the paper.
            is_near(&lines[2][4..], &[(10.0, 0.041_660_5)], |_| 1e-7)?;
            is_near(&lines[4][3..], &[(6.0, 0.000_242_8)], |_| 1e-7)
        },
    },
    Curve {
        name: "reversal_by_share",
        what: "How often a double spender reverses a payment with six confirmations, by its share of the hash power. A majority always does, unless it gives up.",
        vary: "share",
        x: "attacker's hash power, %",
        values: &[10, 20, 30, 40, 60],
        measure: "reversed",
        y: "probability of reversal",
        lines: &[
            Series { label: "measured", setup: race!("confirmations=6") },
            Series { label: "exact", setup: formula!("confirmations=6&formula=2") },
            Series { label: "Nakamoto", setup: formula!("confirmations=6&formula=1") },
        ],
        seeds: RACES,
        holds: |lines| is_near(&lines[0], &lines[1], sampling_error),
    },
    Curve {
        name: "selfish_mining",
        what: "A selfish miner's share of the chain, if it loses every race between equally long chains. With more than a third of the hash power it gets more than its share.",
        vary: "share",
        x: "attacker's hash power, %",
        values: &[10, 20, 30, 35, 40, 45],
        measure: "revenue",
        y: "share of the blocks",
        lines: &[
            Series {
                label: "measured",
                setup: "nodes=2&attack=2&difficulty=10&lasts=0&patience=3600000&blocks=1000",
            },
            Series { label: "Eyal and Sirer", setup: formula!("formula=2") },
            Series { label: "honest mining", setup: formula!("formula=1") },
        ],
        seeds: 20,
        holds: |lines| is_near(&lines[0], &lines[1], |_| 0.04),
    },
    Curve {
        name: "selfish_by_length",
        what: "A lead that is still secret at the end of a run earns nothing. So a selfish miner with 45 % of the hash power stays below the formula in short runs.",
        vary: "blocks",
        x: "height at the end of the run",
        values: &[100, 300, 1_000],
        measure: "revenue",
        y: "share of the blocks",
        lines: &[Series {
            label: "measured",
            setup: "nodes=2&attack=2&share=45&difficulty=10&lasts=0&patience=3600000",
        }],
        seeds: 100,
        holds: |lines| {
            let gaps = lines[0].iter().map(|(_, revenue)| (selfish_revenue(0.45) - revenue).abs());
            match gaps.is_sorted_by(|shorter, longer| shorter > longer) {
                true => Ok(()),
                false => Err("longer runs are not nearer to the formula".to_owned()),
            }
        },
    },
];

/// Three standard deviations of the mean of the races, and the attacker's loss from giving up.
fn sampling_error(probability: f64) -> f64 {
    3.0 * (probability * (1.0 - probability) / RACES as f64).sqrt() + 0.005
}

fn is_near(
    found: &[(f64, f64)],
    expected: &[(f64, f64)],
    error: fn(f64) -> f64,
) -> Result<(), String> {
    let is_within = |found: f64, expected: f64| (found - expected).abs() <= error(expected);
    match found.iter().zip(expected).find(|(found, expected)| !is_within(found.1, expected.1)) {
        Some(((x, found), (_, expected))) => Err(format!("at {x} it is {found}, not {expected}")),
        None => Ok(()),
    }
}

/// Section 11 of the paper. It assumes that the z public blocks take exactly their average time, so that the number of the
/// attacker's blocks has a Poisson distribution.
pub(super) fn nakamoto(q: f64, z: u64) -> f64 {
    let mean = z as f64 * q / (1.0 - q);
    // The series of e^mean, which gives the same digits on every machine.
    let terms =
        (1..200).scan(1.0, |term, k| Some(std::mem::replace(term, *term * mean / f64::from(k))));
    reversal(q, z, 1.0 / terms.sum::<f64>(), |k| mean / k)
}

/// The same without that assumption: the distribution is negative binomial (Rosenfeld, "Analysis of hashrate-based double
/// spending", 2014).
pub(super) fn exact(q: f64, z: u64) -> f64 {
    reversal(q, z, power(1.0 - q, z), |k| q * (k + z as f64 - 1.0) / k)
}

/// The attacker has found k blocks when the payee delivers, and then makes up z − k blocks with probability (q / p)^(z − k).
/// `none` is the probability of k = 0, and `ratio(k)` that of k divided by that of k − 1.
fn reversal(q: f64, z: u64, none: f64, ratio: impl Fn(f64) -> f64) -> f64 {
    if q >= 0.5 {
        return 1.0;
    }
    let (mut probability, mut fails) = (none, 0.0);
    for k in 0..z {
        fails += probability * (1.0 - power(q / (1.0 - q), z - k));
        probability *= ratio(k as f64 + 1.0);
    }
    1.0 - fails
}

/// The revenue of a selfish miner by Eyal and Sirer, with γ = 0: no correct miner builds on its block in a tie.
pub(super) fn selfish_revenue(q: f64) -> f64 {
    let revenue = (4.0 * power(q * (1.0 - q), 2) - power(q, 3)) / (1.0 - q * (1.0 + (2.0 - q) * q));
    if q >= 0.5 { 1.0 } else { revenue }
}

fn power(base: f64, exponent: u64) -> f64 {
    (0..exponent).map(|_| base).product()
}
