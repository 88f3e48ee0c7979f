//! A log in plain sentences, one a step, for readers who do not know the protocol.
//!
//! A protocol's own sentence comes first, if it has one ([`crate::portrait`]). All others are made here, from what the log
//! knows of any protocol: who got what from whom, what was sent, and what the node's view says.

use std::fmt::Write;

use quorate_core::{NodeId, SortedMap, SortedSet};

use crate::label::plain;
use crate::log::{Clock, MessageId, Reach, StepLog, What, Why};
use crate::steps::Step;

/// Nodes are named up to so many, and then counted.
const NAMED_MAX: usize = 4;

/// A step in a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// The sentence, with its full stop.
    pub sentence: String,
    /// Whether nothing came of the step that a reader follows: a write became durable, a timer was set again, a leader said that
    /// it is there.
    pub is_quiet: bool,
}

/// Tells the steps of one log, from the first on.
#[derive(Clone, Debug, Default)]
pub struct Teller {
    views: SortedMap<NodeId, String>,
    /// By number: the sentence of the end of a fault.
    faults: SortedMap<u32, String>,
    routine: SortedSet<MessageId>,
    down: SortedSet<NodeId>,
}

impl Teller {
    /// Tells the next step. All steps must be told, each once.
    pub fn tell(&mut self, log: &StepLog, step: Step<'_>) -> Told {
        let before = step.node().and_then(|node| self.views.get(&node)).cloned();
        self.note_routine(log, step, before.as_deref());
        if let (Some(node), Some(view)) = (step.node(), step.view()) {
            self.views.insert(node, view.to_owned());
        }
        match step.events[0].what {
            What::Crash { node, .. } => {
                self.down.insert(node);
            }
            What::Boot { node, .. } => {
                self.down.remove(&node);
            }
            _ => {}
        }
        let own = step.events.iter().find_map(|event| match &event.what {
            What::Explain { explained, .. } => explained.sentence.clone(),
            _ => None,
        });
        let is_quiet = self.is_quiet(log, step, before.as_deref());
        let general = || self.general(log, step, before.as_deref());
        Told { sentence: own.unwrap_or_else(general), is_quiet }
    }

    fn is_routine(&self, log: &StepLog, message: MessageId) -> bool {
        log.message(message).label.is_routine || self.routine.contains(&message)
    }

    fn note_routine(&mut self, log: &StepLog, step: Step<'_>, before: Option<&str>) {
        let passes_on = step.passes_routine_on(|message| self.is_routine(log, message), before);
        for event in step.events {
            match event.what {
                What::Send { message, .. } if passes_on => {
                    self.routine.insert(message);
                }
                What::Duplicate { message, copy } if self.is_routine(log, message) => {
                    self.routine.insert(copy);
                }
                _ => {}
            }
        }
    }

    fn is_quiet(&self, log: &StepLog, step: Step<'_>, before: Option<&str>) -> bool {
        let changes = || step.view().is_some_and(|view| before != Some(view));
        let answers = || step.events.iter().any(|event| matches!(event.what, What::Reply { .. }));
        let speaks = || {
            step.events.iter().any(|event| {
                matches!(event.what, What::Send { message, .. } if !self.is_routine(log, message))
            })
        };
        match &step.events[0].what {
            What::Boot { records, .. } => *records == 0 && before.is_none(),
            What::Synced { .. } => !changes() && !answers(),
            What::Fire { .. } => !changes() && !answers() && !speaks(),
            What::Deliver { message, .. } => {
                self.is_routine(log, *message) && !changes() && !answers() && !speaks()
            }
            What::Lose { message, .. } => self.is_routine(log, *message),
            What::Duplicate { .. } => true,
            What::FaultBegins { .. } => strikes_at_once(log, step),
            _ => false,
        }
    }

    /// What can be said of the steps of any protocol.
    fn general(&mut self, log: &StepLog, step: Step<'_>, before: Option<&str>) -> String {
        let came_of_it = || came_of(log, step, before);
        match &step.events[0].what {
            What::Boot { node, records: 0 } if before.is_none() => format!("{node} starts."),
            What::Boot { node, records } => {
                let found = match records {
                    0 => "finds nothing on its disk".to_owned(),
                    1 => "finds one record on its disk".to_owned(),
                    _ => format!("finds {records} records on its disk"),
                };
                format!("{node} is back, and {found}.")
            }
            What::Deliver { node, message } => {
                let message = log.message(*message);
                let text = plain(&message.label.text);
                format!("{node} gets {text} from {}{}", message.from, came_of_it())
            }
            What::Fire { node, timer } => {
                format!("The timer “{}” of {node} runs out{}", timer.text, came_of_it())
            }
            What::Ask { node, request, .. } => {
                format!("A client asks {node}: {}{}", request.text, came_of_it())
            }
            What::Synced { node, .. } => {
                format!("What {node} wrote is safe on its disk{}", came_of_it())
            }
            What::PeerLost { node, peer } => {
                format!("{node} loses its connection with {peer}{}", came_of_it())
            }
            What::Crash { node, lost, .. } => format!("{node} crashes{}.", forgetting(*lost)),
            What::Pause { node, .. } => format!("{node} stands still, and will not notice."),
            What::Resume { node } => format!("{node} goes on as if no time had passed."),
            What::Lose { message, why } => {
                let message = log.message(*message);
                let (from, to, text) = (message.from, message.to, &message.label.kind);
                let reason = self.reason(*why, from, to);
                format!("“{text}” from {from} does not reach {to}: {reason}.")
            }
            What::Duplicate { message, .. } => {
                let message = log.message(*message);
                format!("The network makes a second copy of “{}”.", message.label.kind)
            }
            What::FaultBegins { fault, what, reach } => {
                let (begins, ends) = fault_in_words(what, reach);
                self.faults.insert(*fault, ends);
                begins
            }
            What::FaultEnds { fault } => {
                let known = self.faults.get(fault).cloned();
                known.unwrap_or_else(|| "The fault is over.".to_owned())
            }
            What::Note { what } if what == "all is well" => {
                self.end_of_faults(log, step.first + step.events.len() == log.events().len())
            }
            What::Note { what } => capital(what) + ".",
            what => capital(&crate::text::words(log, what)) + ".",
        }
    }

    /// Why a message does not arrive.
    fn reason(&self, why: Why, from: NodeId, to: NodeId) -> String {
        match why {
            Why::Cut => "the link is cut".to_owned(),
            Why::Reset if self.down.contains(&from) => {
                format!("{from} has crashed, and that broke their connection")
            }
            Why::Reset => "their connection broke while it was on its way".to_owned(),
            Why::Dropped => "the network loses it".to_owned(),
            Why::Down => format!("{to} is down"),
            Why::Unread => format!("{to} cannot read it"),
        }
    }

    /// No more faults strike. A run that goes on after that shows whether the cluster recovers; one that ends there had nothing
    /// left to wait for.
    fn end_of_faults(&self, log: &StepLog, is_last: bool) -> String {
        let down: Vec<NodeId> = self.down.iter().copied().collect();
        let starts = if down.len() == 1 { "starts" } else { "start" };
        match (is_last && log.failing().is_none(), down.is_empty()) {
            (true, true) => "All that was due has happened, so the run ends here.".to_owned(),
            (true, false) => format!(
                "All that was due has happened without {}, so the run ends here.",
                named(&down)
            ),
            (false, true) => "From here on no more faults strike.".to_owned(),
            (false, false) => {
                format!("From here on no more faults strike, and {} {starts} again.", named(&down))
            }
        }
    }
}

/// The steps of a log that a reader follows, a line each, with their times.
pub fn in_sentences(log: &StepLog) -> String {
    let mut teller = Teller::default();
    let mut text = String::new();
    for step in log.steps() {
        let Told { sentence, is_quiet } = teller.tell(log, step);
        if !is_quiet {
            let at = match log.clock() {
                Clock::Virtual => format!("{:>10.1} ms", step.at().as_secs_f64() * 1e3),
                Clock::Order => format!("{:>6}", step.at().as_nanos()),
            };
            writeln!(text, "{at}  {sentence}").expect("a string takes all");
        }
    }
    text
}

/// Whether the next thing that happens is what the fault does to a node, which says the same.
fn strikes_at_once(log: &StepLog, step: Step<'_>) -> bool {
    let next = log.events().get(step.first + step.events.len()).map(|event| &event.what);
    matches!(next, Some(What::Crash { .. } | What::Pause { .. }))
}

/// The end of a sentence: what the node sent, answered and is now, with the full stop.
fn came_of(log: &StepLog, step: Step<'_>, before: Option<&str>) -> String {
    let mut parts = Vec::new();
    let mut sent: Vec<(&str, Vec<NodeId>)> = Vec::new();
    for event in step.events {
        match &event.what {
            What::Send { message, .. } => {
                let message = log.message(*message);
                match sent.iter_mut().find(|(kind, _)| *kind == message.label.kind) {
                    Some((_, to)) => to.push(message.to),
                    None => sent.push((&message.label.kind, vec![message.to])),
                }
            }
            What::Reply { response, .. } if response.text == "()" => {
                parts.push("answers the client".to_owned());
            }
            What::Reply { response, .. } => {
                parts.push(format!("answers the client: {}", response.text));
            }
            _ => {}
        }
    }
    let count: usize = sent.iter().map(|(_, to)| to.len()).sum();
    match sent.as_slice() {
        [] => {}
        [(kind, to)] => parts.insert(0, format!("sends “{kind}” to {}", named(to))),
        _ => parts.insert(0, format!("sends {count} messages")),
    }
    let subject = match step.events[0].what {
        What::Deliver { .. } => "",
        _ => "it ",
    };
    let did = match parts.as_slice() {
        [] => ".".to_owned(),
        parts => format!(", and {subject}{}.", parts.join(", and ")),
    };
    match step.view().filter(|view| before.is_some() && before != Some(*view)) {
        Some(view) => format!("{did} Now it is: {view}."),
        None => did,
    }
}

/// Names such as `n1, n2 and n3`. Of more than four nodes only their number is told.
pub fn named(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    match names.as_slice() {
        [] => "no node".to_owned(),
        [one] => one.clone(),
        names if names.len() > NAMED_MAX => format!("{} nodes", names.len()),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

fn forgetting(lost: u64) -> String {
    match lost {
        0 => String::new(),
        1 => " and forgets what was not yet on its disk, one record".to_owned(),
        _ => format!(" and forgets what was not yet on its disk, {lost} records"),
    }
}

/// A fault in a sentence, and another for its end.
fn fault_in_words(what: &str, reach: &Reach) -> (String, String) {
    match reach {
        Reach::Elsewhere => match what.strip_prefix("lose ") {
            Some(share) => (
                format!("Now messages are lost: {share}."),
                "The network loses no more messages than before.".to_owned(),
            ),
            None => (capital(what) + ".", format!("It is over: {what}.")),
        },
        Reach::Around { side, is_one_way: false } => {
            let side = named(side);
            (format!("{side}: cut off from all others."), format!("{side}: connected again."))
        }
        Reach::Around { side, is_one_way: true } => {
            let side = named(side);
            (
                format!("The others no longer hear {side}, but are heard."),
                format!("The others hear {side} again."),
            )
        }
        Reach::Between { ends: (a, b), is_slow: false } => (
            format!("The link between {a} and {b} is cut."),
            format!("The link between {a} and {b} carries again."),
        ),
        Reach::Between { ends: (a, b), is_slow: true } => (
            format!("The link between {a} and {b} becomes slow."),
            format!("The link between {a} and {b} is quick again."),
        ),
    }
}

/// As the first words of a sentence.
fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::label::Label;
    use crate::portrait::Explained;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);
    const N3: NodeId = NodeId(3);

    fn told(log: &StepLog) -> Vec<(String, bool)> {
        let mut teller = Teller::default();
        log.steps()
            .map(|step| teller.tell(log, step))
            .map(|it| (it.sentence, it.is_quiet))
            .collect()
    }

    fn sentences(log: &StepLog) -> Vec<String> {
        told(log).into_iter().map(|(sentence, _)| sentence).collect()
    }

    #[test]
    fn a_step_is_told_with_what_came_of_it() {
        let mut log = StepLog::in_order([N1, N2, N3]);
        log.boot(N1, 0);
        log.view(N1, "idle");
        log.fire(N1, "Retry");
        let ask = log.send(N1, N2, "Ask");
        log.send(N1, N3, "Ask");
        log.view(N1, "asking");
        log.deliver(ask);
        log.send(N2, N1, "Yes");
        log.view(N2, "idle");
        log.crash(N1, None, 2);
        log.boot(N1, 1);
        log.view(N1, "idle");
        let expected = [
            "n1 starts.",
            "The timer “Retry” of n1 runs out, and it sends “Ask” to n2 and n3. Now it is: asking.",
            "n2 gets Ask from n1, and sends “Yes” to n1.",
            "n1 crashes and forgets what was not yet on its disk, 2 records.",
            "n1 is back, and finds one record on its disk.",
        ];
        assert_eq!(sentences(&log), expected);
    }

    #[test]
    fn what_a_protocol_says_itself_comes_first() {
        let mut log = StepLog::in_order([N1]);
        log.fire(N1, "tick");
        let sentence = Some("n1 counts to one.".to_owned());
        log.explain(N1, Explained { sentence, ..Explained::default() });
        log.view(N1, "one");
        assert_eq!(told(&log), [("n1 counts to one.".to_owned(), false)]);
    }

    #[test]
    fn writes_and_routine_are_quiet_until_something_comes_of_them() {
        let mut log = StepLog::in_order([N1, N2]);
        for view in ["calm", "calm", "alarmed"] {
            log.fire(N1, "heartbeat");
            let beat = log.send(N1, N2, Label::new("Beat").routine());
            log.view(N1, "leader");
            log.deliver(beat);
            log.view(N2, view);
            log.synced(N2, 1);
            log.view(N2, view);
        }
        let quiet: Vec<bool> = told(&log).into_iter().map(|(_, is_quiet)| is_quiet).collect();
        assert_eq!(quiet, [false, false, true, true, true, true, true, false, true]);
    }

    #[test]
    fn the_end_of_a_run_says_who_is_still_down() {
        let mut log = StepLog::in_order([N1, N2]);
        log.crash(N1, None, 0);
        log.note("all is well");
        let ends = "All that was due has happened without n1, so the run ends here.";
        assert_eq!(sentences(&log)[1], ends);
        log.boot(N1, 0);
        log.note("all is well");
        log.note("the end");
        let expected = [
            "n1 crashes.",
            "From here on no more faults strike, and n1 starts again.",
            "n1 starts.",
            "From here on no more faults strike.",
            "The end.",
        ];
        assert_eq!(sentences(&log), expected);
    }

    #[test]
    fn a_broken_connection_is_told_with_the_crash_of_the_sender() {
        let mut log = StepLog::in_order([N1, N2]);
        log.fire(N1, "tick");
        let (first, second) = (log.send(N1, N2, "Ping"), log.send(N1, N2, "Ping"));
        log.view(N1, "idle");
        log.lose(first, Why::Reset);
        log.crash(N1, None, 0);
        log.lose(second, Why::Reset);
        let expected = [
            "“Ping” from n1 does not reach n2: their connection broke while it was on its way.",
            "n1 crashes.",
            "“Ping” from n1 does not reach n2: n1 has crashed, and that broke their connection.",
        ];
        assert_eq!(sentences(&log)[1..], expected);
    }

    #[test]
    fn a_fault_is_told_by_what_it_reaches() {
        let mut log = StepLog::in_order([N1, N2, N3]);
        log.fault_begins(0, "cut off n1 for 2s");
        log.reaches(Reach::Around { side: vec![N1], is_one_way: false });
        log.fault_begins(1, "lose 20 % for 2s");
        log.fault_ends(0);
        log.fault_ends(1);
        let expected = [
            "n1: cut off from all others.",
            "Now messages are lost: 20 % for 2s.",
            "n1: connected again.",
            "The network loses no more messages than before.",
        ];
        assert_eq!(sentences(&log), expected);
    }
}
