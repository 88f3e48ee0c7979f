//! Who leads, and when that changes.

use std::time::Duration;

use quorate_client::proto::etcdserverpb::StatusResponse;
use quorate_client::{Client, ClientError, Endpoint, Options};
use tokio::sync::mpsc;

use crate::error::CliError;
use crate::status::Role;
use crate::up::layout::Layout;

/// How often the nodes are asked.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// While all nodes follow one leader, only that leader is asked for so many rounds in a row. An election ends its term.
const LEADER_ROUNDS: u32 = 3;
/// How long a node may take to answer before it counts as silent.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The nodes' answers to one round of questions, in their order.
pub(crate) type Seen = Vec<(Endpoint, Result<StatusResponse, ClientError>)>;

/// What a node last said that it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    Silent,
    /// With authentication, a node tells its role only to a user.
    Untold,
    Is(Role, u64),
}

impl Known {
    fn of(answer: Result<StatusResponse, ClientError>) -> Self {
        match answer {
            Ok(status) => Known::Is(Role::of(&status), status.raft_term),
            Err(ClientError::Refused { .. }) => Known::Untold,
            Err(_) => Known::Silent,
        }
    }

    /// In a word or two.
    fn name(self) -> &'static str {
        match self {
            Known::Silent => "does not answer",
            Known::Untold => "answers users only",
            Known::Is(role, _) => role.name(),
        }
    }
}

/// What the nodes last said that they are.
#[derive(Debug)]
pub(crate) struct Roles {
    names: Vec<String>,
    known: Vec<Known>,
}

impl Roles {
    /// Begins to ask the nodes, for as long as the receiver of the answers exists.
    pub(crate) fn watch(
        layout: &Layout,
        endpoints: &[Endpoint],
    ) -> Result<(Self, mpsc::Receiver<Seen>), CliError> {
        let options = Options { connect_timeout: ANSWER_WITHIN, timeout: ANSWER_WITHIN };
        let client = Client::new(endpoints, options)?;
        let (answers, seen) = mpsc::channel(1);
        let clients = endpoints.iter().map(|it| Client::new(std::slice::from_ref(it), options));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        tokio::spawn(async move {
            loop {
                let seen = client.statuses().await;
                let leader = steady_leader(&seen);
                if answers.send(seen).await.is_err() {
                    return;
                }
                tokio::time::sleep(ASK_EVERY).await;
                let Some((at, term)) = leader else { continue };
                for _ in 0..LEADER_ROUNDS {
                    if steady_leader(&clients[at].statuses().await) != Some((0, term)) {
                        break;
                    }
                    tokio::time::sleep(ASK_EVERY).await;
                }
            }
        });
        let names: Vec<String> = layout.members.iter().map(|member| member.name.clone()).collect();
        Ok((Roles { known: vec![Known::Silent; names.len()], names }, seen))
    }

    /// Takes in a round of answers, and returns a line for each change.
    pub(crate) fn update(&mut self, seen: Seen) -> Vec<String> {
        let mut changes = Vec::new();
        for (at, (_, answer)) in seen.into_iter().enumerate() {
            let now = Known::of(answer);
            let before = std::mem::replace(&mut self.known[at], now);
            if before.name() != now.name() {
                let (name, now_is) = (&self.names[at], now.name());
                changes.push(match now {
                    Known::Is(_, term) => format!("{name}: {now_is} (term {term})"),
                    Known::Untold => {
                        format!("{name}: {now_is}; see its role with `quorate status --user NAME`")
                    }
                    Known::Silent => format!("{name}: {now_is}"),
                });
            }
        }
        changes
    }

    /// What the node last said that it is, in a word.
    pub(crate) fn of(&self, at: usize) -> &'static str {
        self.known[at].name()
    }

    /// The node that leads: of several that say so, the one of the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leaders = self.known.iter().enumerate().filter_map(|(at, known)| match known {
            Known::Is(Role::Leader, term) => Some((*term, at)),
            _ => None,
        });
        leaders.max().map(|(_, at)| at)
    }
}

/// The place and the term of the leader, if all of these nodes have answered, and name it as their leader.
fn steady_leader(seen: &Seen) -> Option<(usize, u64)> {
    let statuses = seen.iter().map(|(_, it)| it.as_ref().ok()).collect::<Option<Vec<_>>>()?;
    let at = statuses.iter().position(|it| Role::of(it) == Role::Leader)?;
    let view = |it: &StatusResponse| (it.leader, it.raft_term);
    statuses.iter().all(|it| view(it) == view(statuses[at])).then_some((at, statuses[at].raft_term))
}

#[cfg(test)]
mod tests {
    use quorate_client::proto::etcdserverpb::ResponseHeader;

    use super::*;

    /// Each node's answer: the leader it knows and its term, or none.
    fn seen(answers: &[Option<(u64, u64)>]) -> Seen {
        let answer = |own: usize, leader, raft_term| StatusResponse {
            header: Some(ResponseHeader { member_id: own as u64 + 1, ..ResponseHeader::default() }),
            leader,
            raft_term,
            ..StatusResponse::default()
        };
        let at: Endpoint = "127.0.0.1:1".parse().unwrap();
        let silent = ClientError::NoEndpoints;
        let answers = answers.iter().enumerate().map(|(own, known)| {
            (at.clone(), known.map(|(l, term)| answer(own, l, term)).ok_or(silent.clone()))
        });
        answers.collect()
    }

    #[test]
    fn only_changes_are_told() {
        let mut roles =
            Roles { names: vec!["n1".into(), "n2".into()], known: vec![Known::Silent; 2] };
        let first = roles.update(seen(&[Some((1, 3)), Some((1, 3))]));
        assert_eq!(first, ["n1: leader (term 3)", "n2: follower (term 3)"]);
        assert_eq!(roles.update(seen(&[Some((1, 3)), Some((1, 3))])), Vec::<String>::new());
        let after = roles.update(seen(&[None, Some((2, 4))]));
        assert_eq!(after, ["n1: does not answer", "n2: leader (term 4)"]);
        assert_eq!((roles.of(0), roles.of(1)), ("does not answer", "leader"));
    }

    #[test]
    fn a_node_that_answers_users_only_is_not_called_silent() {
        let mut roles = Roles { names: vec!["n1".into()], known: vec![Known::Silent] };
        let refused = ClientError::Refused {
            endpoint: "127.0.0.1:1".into(),
            code: tonic::Code::InvalidArgument,
            message: "etcdserver: user name is empty".into(),
        };
        let told = roles.update(vec![("127.0.0.1:1".parse().unwrap(), Err(refused))]);
        assert!(told[0].starts_with("n1: answers users only; "), "{told:?}");
    }

    #[test]
    fn of_two_that_say_they_lead_the_later_one_does() {
        let mut roles =
            Roles { names: vec!["n1".into(), "n2".into()], known: vec![Known::Silent; 2] };
        roles.update(seen(&[Some((1, 3)), Some((2, 4))]));
        assert_eq!(roles.leader(), Some(1));
    }
}
