//! A node's part of a bug report: its metrics and recent events, without the names that clients have chosen.

use quorate_admin::endpoints::Endpoints;
use quorate_admin::metrics;
use quorate_root::error::Error;
use serde_json::{Map, Value, json};

use crate::console;

/// The labels whose values the server chooses. A series with another label is left out, so a new label cannot leak a name.
const SAFE_LABELS: &str = "From Local Remote To code grpc_code grpc_method grpc_service grpc_type keyspace kind le member pool \
                           reason result shard state success type usage";

/// The part as a JSON object.
pub(crate) async fn part(endpoints: &Endpoints) -> Result<String, Error> {
    let text = metrics::open_metrics(endpoints).await?;
    let mut metrics = Map::new();
    for (series, value) in text.lines().filter_map(safe_sample) {
        metrics.insert(series.replace('"', ""), Value::from(value));
    }
    Ok(json!({ "metrics": metrics, "events": console::public_events(endpoints) }).to_string())
}

/// The series and the value of a line of `/metrics`, if a bundle may have them.
fn safe_sample(line: &str) -> Option<(&str, f64)> {
    // The keyspace of a topic has a slash, and so is no word.
    let is_word =
        |text: &str| text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.+-".contains(&it));
    let is_safe = |label: &str| {
        label.split_once('=').is_some_and(|(name, value)| {
            SAFE_LABELS.split(' ').any(|it| it == name) && is_word(value.trim_matches('"'))
        })
    };
    let (series, value) = line.rsplit_once(' ')?;
    let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
    let value: f64 = value.parse().ok()?;
    // Most gRPC methods are never called, and their series would fill the file.
    let is_unused = value == 0.0 && name.starts_with("grpc_");
    (is_word(name) && labels.split_terminator(',').all(is_safe) && !is_unused)
        .then_some((series, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_with_the_names_of_clients_are_left_out() {
        assert_eq!(safe_sample("a_total 7"), Some(("a_total", 7.0)));
        assert!(safe_sample(r#"a_bucket{keyspace="redis",le="+Inf"} 7"#).is_some());
        for line in [
            "# HELP a At most 7",
            r#"a{keyspace="topic/orders"} 1"#,
            r#"a{state="dead",queue="mail"} 1"#,
        ] {
            assert_eq!(safe_sample(line), None, "{line}");
        }
    }
}
