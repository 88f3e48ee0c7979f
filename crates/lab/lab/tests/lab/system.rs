//! The classic systems at the ends of their settings: a setup is refused, or its claims hold.

use quorate_lab::{TO_THE_END, catalogue};

/// Each row, with the setups in which each of its numbers is tried at both ends.
const ROWS: [(&str, &[&str]); 4] = [
    ("replicated_log", &["nodes=3", "nodes=12"]),
    ("distributed_cache", &["nodes=3", "nodes=30", "policy=1"]),
    ("resilience", &["nodes=2", "nodes=102&balancer=2", "breaker=0&bulkhead=0&loss=50"]),
    (
        "rate_limiters",
        &["nodes=30", "nodes=1&limit=1", "nodes=1&algorithm=1&limit=1000", "nodes=1&algorithm=4"],
    ),
];

/// The numbers that ask for a boundary.
const BOUNDARIES: [&str; 4] = ["unclean", "durable", "once", "exact"];

#[test]
fn the_ends_of_each_setting_are_refused_or_keep_the_claims() {
    let (mut broken, mut refused) = (Vec::new(), Vec::new());
    for (name, setups) in ROWS {
        let row = catalogue::row(name).expect("it is a row");
        let mut ends =
            ["seed=0", "nodes=1", "nodes=2", "lasts=0", "requests=0"].map(String::from).to_vec();
        for number in row.about().parameters.iter().filter(|it| !BOUNDARIES.contains(&it.name)) {
            ends.extend([number.min, number.max].map(|end| format!("{}={end}", number.name)));
        }
        for words in setups.iter().flat_map(|it| ends.iter().map(move |end| format!("{it}&{end}")))
        {
            let ran = row.setup_with(&words).and_then(|setup| row.run(&setup, false, TO_THE_END));
            let Ok(ran) = ran else {
                refused.push(words);
                continue;
            };
            broken.extend(ran.result.err().map(|how| format!("{name} {words}: {how}")));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
    let has_reason = |words: &String| {
        ["&nodes=1", "&nodes=2", "algorithm=1"].iter().any(|it| words.contains(it))
    };
    assert!(
        refused.iter().all(has_reason),
        "only too few nodes and a slow leaky bucket are refused: {refused:#?}"
    );
}
