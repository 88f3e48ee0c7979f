//! Gives each setting its verdict by the table in `settings.txt`.

use quorate_kafka_wire::REQUEST_BYTES_MAX;
use quorate_settings::{Review, Row, Table, Verdict};

use super::{Properties, items};

pub(super) const TABLE: Table = Table(include_str!("settings.txt"));
/// For how long a partition remembers an idle producer.
const PRODUCER_LIFE_MS: u64 = 86_400_000;

impl Properties {
    /// Notes a finding for each setting that has none yet. `unused` are those that no part of the node has taken.
    pub(crate) fn judge(&self, unused: &Properties, review: &mut Review) {
        let noted = review.findings().len();
        for (key, property) in &self.0 {
            let origin = property.origin();
            if review.findings()[..noted].iter().any(|it| it.origin == origin) {
                continue;
            }
            match row_of(key) {
                None => review.ignore(origin, "Kafka 4.4 has no such setting"),
                Some(row) if row.verdict == Verdict::Honoured && unused.0.contains_key(key) => {
                    review.ignore(origin, "it is empty, or another setting wins, or this node has nothing that it applies to");
                }
                Some(row) if asks_for_nothing(row.name, &property.value) => {
                    review.ignore(origin, Row::NEUTRAL);
                }
                Some(row) => row.judge(origin, &property.value, review),
            }
        }
    }
}

/// In `listener.name.NAME.MECHANISM.SETTING`, the name and the mechanism may have any number of words.
fn row_of(key: &str) -> Option<Row> {
    const WORDS_MAX: usize = 32;
    // Bitnami's `KAFKA_TLS_NAME_CLIENT_AUTH` is for one listener.
    let key = if key.starts_with("tls.") && key.ends_with(".client.auth") {
        "tls.client.auth"
    } else {
        key
    };
    let Some(rest) = key.strip_prefix("listener.name.") else { return TABLE.find(key) };
    rest.match_indices('.').take(WORDS_MAX).find_map(|(at, _)| TABLE.find(&rest[at + 1..]))
}

/// Whether the value of a refused setting is harmless, where the table cannot list all such values.
fn asks_for_nothing(name: &str, value: &str) -> bool {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let is_positive = |text: &str| number(text).is_some_and(|it| it > 0);
    match name {
        // The memory budget limits the connections.
        "max.connections" | "max.connections.per.ip" => is_positive(value),
        "max.connections.per.ip.overrides" => {
            items(value).all(|it| it.rsplit_once(':').is_some_and(|it| is_positive(it.1)))
        }
        "producer.id.expiration.ms" => number(value).is_some_and(|it| it <= PRODUCER_LIFE_MS),
        "socket.request.max.bytes" => {
            number(value).is_some_and(|it| it >= REQUEST_BYTES_MAX as u64)
        }
        "group.coordinator.rebalance.protocols" => ["classic", "consumer"]
            .iter()
            .all(|name| items(value).any(|it| it.eq_ignore_ascii_case(name))),
        _ => false,
    }
}
