//! Writes the events as the TLA+ module `RaftRun`.
//!
//! Each entry, log and event is a definition of its own, and a tree of conditions finds an event by its number. So a checker
//! that evaluates a definition each time it is used does not read the whole run at each step.

use std::collections::HashMap;

use quorate_core::NodeId;
use quorate_flawed::raft::{Entry, Member, Membership, Standing};

use crate::recorder::{Event, Recorder, Role, Said, Sent, State};

struct Module<'a> {
    recorder: &'a Recorder,
    text: String,
    /// The name of each value that is defined.
    names: HashMap<String, String>,
}

pub(crate) fn render(
    recorder: &Recorder,
    bootstrap: &Membership,
    seed: u64,
    mutant: Option<&str>,
) -> String {
    let flag = mutant.map_or_else(String::new, |name| format!(" --mutant {name}"));
    let (nodes, voters) = (bootstrap.nodes(), bootstrap.voters());
    let text = format!(
        "---- MODULE RaftRun ----\n\\* quorate lab tla --seed {seed}{flag}\nEXTENDS Naturals\n\
         RunNodes == {{{}}}\nRunVoters == {{{}}}\nEvents == {}\n",
        joined(nodes.into_iter().map(name)),
        joined(voters.into_iter().map(name)),
        recorder.events.len()
    );
    let mut module = Module { recorder, text, names: HashMap::new() };
    for (number, event) in (1..).zip(&recorder.events) {
        let fields = match event {
            Event::Action { name, node, previous, state } => {
                module.action(name, *node, *previous, state)
            }
            Event::Sent(sent) => module.sent(sent),
        };
        module.text += &format!("Event{number} == [{fields}]\n");
    }
    format!("{}Event(i) ==\n{}\n====\n", module.text, lookup(1, recorder.events.len()))
}

impl Module<'_> {
    fn action(&mut self, action: &str, node: NodeId, previous: u64, state: &State) -> String {
        let State { term, commit, .. } = state;
        let vote = state.vote.map_or("\"nobody\"".into(), name);
        let role = match state.role {
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        };
        format!(
            "action |-> \"{action}\", node |-> {}, term |-> {term}, vote |-> {vote}, incarnation |-> {}, role |-> \"{role}\", \
             commit |-> {commit}, previous |-> {previous}, log |-> {}",
            name(node),
            self.recorder.ordinal(node, state.incarnation),
            self.log(&state.log)
        )
    }

    fn sent(&mut self, Sent { node, incarnation, term, said }: &Sent) -> String {
        let (action, rest) = match said {
            Said::Request { last_term, length } => {
                ("Request", format!("lastTerm |-> {last_term}, length |-> {length}"))
            }
            Said::Grant { to } => ("Grant", format!("to |-> {}", name(*to))),
            Said::Acknowledge { length } => ("Acknowledge", format!("length |-> {length}")),
            Said::Append { previous, previous_term, entries, commit } => {
                let place = format!("previous |-> {previous}, previousTerm |-> {previous_term}");
                (
                    "Append",
                    format!("{place}, commit |-> {commit}, entries |-> {}", self.log(entries)),
                )
            }
        };
        let (incarnation, node) = (self.recorder.ordinal(*node, *incarnation), name(*node));
        format!(
            "action |-> \"{action}\", node |-> {node}, incarnation |-> {incarnation}, term |-> {term}, {rest}"
        )
    }

    fn log(&mut self, entries: &[Entry]) -> String {
        let entries = joined(entries.iter().map(|entry| self.entry(entry)));
        self.defined("Log", format!("<<{entries}>>"))
    }

    fn entry(&mut self, entry: &Entry) -> String {
        // The clients propose numbers from 1 on.
        let value = if entry.payload.is_empty() {
            "0".into()
        } else {
            String::from_utf8_lossy(&entry.payload)
        };
        let change = entry.membership.as_deref().map_or_else(String::new, |it| self.membership(it));
        self.defined(
            "Entry",
            format!("[term |-> {}, value |-> {value}, change |-> <<{change}>>]", entry.term.0),
        )
    }

    fn membership(&self, membership: &Membership) -> String {
        let member = |(node, member): (&NodeId, &Member)| {
            format!("<<{}, {}>>", name(*node), self.recorder.ordinal(*node, member.incarnation))
        };
        let voters = membership.members.iter().filter(|(_, it)| it.standing == Standing::Voter);
        format!(
            "[named |-> {{{}}}, voters |-> {{{}}}, outgoing |-> {{{}}}]",
            joined(membership.members.iter().map(member)),
            joined(voters.map(member)),
            joined(membership.outgoing.iter().map(member))
        )
    }

    /// The name of a value, which is defined at its first use.
    fn defined(&mut self, kind: &str, value: String) -> String {
        let number = self.names.len() + 1;
        let name = self.names.entry(value).or_insert_with_key(|value| {
            self.text += &format!("{kind}{number} == {value}\n");
            format!("{kind}{number}")
        });
        name.clone()
    }
}

/// An expression for the event `i`, which is one of `first..=last`.
fn lookup(first: usize, last: usize) -> String {
    if first >= last {
        return format!("Event{first}");
    }
    let middle = first.midpoint(last);
    format!(
        "  (IF i <= {middle} THEN {}\n  ELSE {})",
        lookup(first, middle),
        lookup(middle + 1, last)
    )
}

fn name(node: NodeId) -> String {
    format!("\"n{}\"", node.0)
}

fn joined(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}
