//! docs/kafka/apis.md, which is made from the tables of APIs and configs.

use std::fmt::Write;
use std::path::Path;

use quorate_core::StableSort;

use super::{APIS, Api};
use crate::configs::table::SPECS;
use crate::groups::unsupported;

/// The APIs of Kafka's clients that are not served, by feature.
const REFUSED: &[(&str, &str)] = &[
    (
        "aborting a transaction in one partition; [none hangs](transactions.md#operate)",
        "WriteTxnMarkers",
    ),
    (
        "delegation tokens",
        "CreateDelegationToken RenewDelegationToken ExpireDelegationToken DescribeDelegationToken",
    ),
    (
        "share groups",
        "ShareGroupHeartbeat ShareGroupDescribe ShareFetch ShareAcknowledge DescribeShareGroupOffsets AlterShareGroupOffsets \
         DeleteShareGroupOffsets",
    ),
    ("streams groups", "StreamsGroupHeartbeat StreamsGroupDescribe"),
    ("client telemetry", "GetTelemetrySubscriptions PushTelemetry ListConfigResources"),
    (
        "changes of the controller quorum; use `quorate member`",
        "AddRaftVoter RemoveRaftVoter UnregisterBroker UpdateFeatures",
    ),
];

fn page() -> String {
    let mut page = String::from(
        "# Kafka APIs and configs\n\n\
         Made from the server's own tables; `QUORATE_RECORD=1 cargo test -p quorate-api-kafka page` writes it again.\n\n\
         ## Served\n\n\
         Produce is advertised from version 0, as in Kafka 4, because older librdkafka would stop compressing otherwise.\n\n\
         | key | API | versions |\n|---|---|---|\n",
    );
    let is_served = |api: &&Api| !api.key.is_private() && !unsupported::APIS.contains(&api.key);
    let mut apis = Vec::from_iter(APIS.iter().filter(is_served));
    apis.stable_sort_by_key(|api| api.key);
    for api in &apis {
        let (first, last) = (api.versions.start(), api.versions.end());
        let versions = if first == last { first.to_string() } else { format!("{first} to {last}") };
        writeln!(page, "| {} | {} | {versions} |", api.key.code(), api.key.name()).unwrap();
    }
    page += "\n## Refused\n\n\
        These are not advertised, so a client reports that the broker lacks them. A request for one of them, or for another\n\
        version of a served API, closes its connection, as in Kafka. ShareGroupHeartbeat gets\n\
        `UNSUPPORTED_VERSION` instead. It is advertised to librdkafka, which reports only that error.\n\n| feature | APIs |\n|---|---|\n";
    for (feature, names) in REFUSED {
        assert!(names.split(' ').all(|name| apis.iter().all(|api| api.key.name() != name)));
        writeln!(page, "| {feature} | {} |", names.replace(' ', ", ")).unwrap();
    }
    page += "\n## Topic configs\n\n\
        These are the topic configs of Kafka 4.4. Another name or value is refused with `INVALID_CONFIG`.\n\
        [Topic configs](configs.md) says what they do, and which are stored without effect.\n\n\
        | config | default | values |\n|---|---|---|\n";
    for spec in SPECS {
        writeln!(page, "| `{}` | {} | {} |", spec.name, spec.default, spec.rule()).unwrap();
    }
    page
}

#[test]
fn the_page_of_apis_says_what_the_tables_say() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/kafka/apis.md");
    let page = page();
    if std::env::var_os("QUORATE_RECORD").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(written == page, "docs/kafka/apis.md is out of date; QUORATE_RECORD=1 writes it again");
}
