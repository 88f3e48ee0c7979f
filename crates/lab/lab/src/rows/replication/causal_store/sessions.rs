//! What the clients of the causal store saw, as a history for the checkers. Each replica has one client.

use std::time::Duration;

use quorate_check::judge::lin_kv::{KvAnswer, KvOp};
use quorate_check::judge::{ClientNumber, Outcome};
use quorate_check::register::{RegisterInput, RegisterOutput};
use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_protocols::replication::causal_store::Command;
use quorate_protocols::replication::{Request, Response};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Operation {
    id: RequestId,
    command: Command,
    response: Option<Response>,
}

/// The operations of each client. Its requests may overlap, so the order of the answers counts as the client's order.
/// There are no times: neither causal nor sequential consistency depends on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sessions(SortedMap<NodeId, Vec<Operation>>);

impl Sessions {
    pub(super) fn asked(&mut self, node: NodeId, id: RequestId, command: Command) {
        self.0.entry(node).or_default().push(Operation { id, command, response: None });
    }

    /// Records an answer, and returns the key of its request.
    pub(super) fn answered(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: Response,
    ) -> Option<char> {
        let session = self.0.get_mut(&node)?;
        // After a crash, an exploration uses the ids again.
        let place = session.iter().rposition(|it| it.id == id)?;
        let command = session.remove(place).command;
        session.push(Operation { id, command, response: Some(response) });
        Some(command.key)
    }

    pub(super) fn history(&self) -> Vec<KvOp> {
        let mut history = Vec::new();
        for (node, session) in &self.0 {
            history.extend(session.iter().map(|operation| operation.for_checker(*node)));
        }
        history
    }
}

impl Operation {
    fn for_checker(&self, node: NodeId) -> KvOp {
        let input = match self.command.request {
            Request::Read => RegisterInput::Read,
            Request::Write(value) => RegisterInput::Write(value.0),
        };
        let answered =
            |output| Outcome::Answered { answer: KvAnswer::Register(output), at: Duration::ZERO };
        KvOp {
            client: ClientNumber(node.0),
            node: None,
            line: None,
            request: (u64::from(self.command.key), input),
            invoked: Duration::ZERO,
            is_final: false,
            outcome: match self.response {
                Some(Response::Holds(value)) => {
                    answered(RegisterOutput::Value(value.map(|it| it.0)))
                }
                Some(Response::Written) => answered(RegisterOutput::Written),
                None => Outcome::Unknown,
            },
        }
    }
}
