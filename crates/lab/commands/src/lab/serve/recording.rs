//! A run as the page plays it: what came of it, what its nodes may be asked, and all steps.

use quorate_core::NodeId;
use quorate_lab::{GoOn, Ran, Refusal, Row, Setup};
use quorate_trace::Diagram;
use serde_json::json;

use crate::lab::run as runs;

/// Larger clusters are drawn as a crowd, whose nodes take no requests by hand.
const ASKED_MAX: u64 = 9;

/// A run with all its steps.
pub(super) struct Recording {
    pub(super) ran: Ran,
}

impl Recording {
    /// Runs a setup.
    pub(super) fn of(row: &dyn Row, setup: &Setup, go_on: GoOn<'_>) -> Result<Self, Refusal> {
        Ok(Recording { ran: row.run(setup, true, go_on)? })
    }

    /// JSON with the fields `run`, `requests` and `steps`.
    pub(super) fn as_json(&self, row: &dyn Row, setup: &Setup) -> Result<String, Refusal> {
        let nodes = (1..=setup.nodes).map(NodeId).filter(|_| setup.nodes <= ASKED_MAX);
        let requests: Vec<Vec<String>> =
            nodes.map(|node| row.requests(setup, node)).collect::<Result<_, _>>()?;
        let steps = self.ran.log.as_ref().map(|log| Diagram::new(log, "").data());
        let (run, requests) = (runs::as_json(row, setup, &self.ran), json!(requests));
        // The steps are JSON already, and many.
        let steps = steps.as_deref().unwrap_or("null");
        Ok(format!("{{\"run\":{run},\"requests\":{requests},\"steps\":{steps}}}"))
    }
}
