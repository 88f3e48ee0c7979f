//! Lets each keyspace say what takes its disk space.

use std::time::Duration;

use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire::Finding;
use quorate_frontend::node_client::NodeClient;

/// A keyspace asks its event loops. One that hangs must not hold back the node's other findings.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

pub(crate) async fn add(endpoints: &Endpoints, node: &NodeClient, findings: &mut Vec<Finding>) {
    for keyspace in &endpoints.keyspaces {
        let checked = node.timeout(ANSWER_WITHIN, keyspace.check_space(endpoints, node, findings));
        if !matches!(checked.await, Some(Ok(()))) {
            findings.push(Finding::warning(
                "not-checked",
                "it has not said in time what takes its disk space",
                "run the command again; if the warning stays, read the member's log",
            ));
        }
    }
}
