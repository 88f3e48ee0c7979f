//! The requests of a node's clients: it asks the home nodes of the key, and others if those do not answer.

use quorate_core::{NodeId, Out, RequestId, SortedMap};

use super::{Config, Dynamo, Key, Message, Request, Response, Siblings, Timer, Version};
use crate::replication::Name;

/// A request under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Operation {
    id: RequestId,
    key: Key,
    /// What is to be kept, if it is a write.
    write: Option<Siblings>,
    /// The nodes that were asked, each with the home node that it stands for.
    asked: SortedMap<NodeId, NodeId>,
    /// What those had that have answered.
    answers: SortedMap<NodeId, Siblings>,
}

impl Operation {
    pub(super) fn stand_ins(&self) -> usize {
        self.asked.iter().filter(|(node, home)| node != home).count()
    }
}

impl Dynamo {
    pub(super) fn begin(
        &mut self,
        config: &Config,
        name: Name,
        (id, request): (RequestId, Request),
        out: &mut Out<'_, Self>,
    ) {
        let (key, write) = match request {
            Request::Get(key) => (key, None),
            Request::Put(key, value) => {
                let unread = config
                    .mutants
                    .has("replaces_what_it_stores")
                    .then(|| self.siblings(key).known());
                let known = self.contexts.entry(key).or_default();
                known.extend(unread.into_iter().flatten());
                let version = Version { value, past: known.clone() };
                // What its clients write next replaces this.
                known.insert(name);
                (key, Some(Siblings::one(name, version)))
            }
        };
        let asked = config.home(key).iter().map(|node| (*node, *node)).collect();
        let operation = Operation { id, key, write, asked, answers: SortedMap::new() };
        if self.operations.is_empty() {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
        self.operations.insert(name, operation);
        self.ask(config, name, out);
    }

    /// Asks all that have not answered. This node may be one of them.
    fn ask(&mut self, config: &Config, name: Name, out: &mut Out<'_, Self>) {
        let Some(operation) = self.operations.get(&name) else { return };
        let (key, write) = (operation.key, operation.write.clone());
        let asked =
            operation.asked.iter().filter(|(node, _)| !operation.answers.contains_key(node));
        let asked: Vec<(NodeId, NodeId)> = asked.map(|(node, home)| (*node, *home)).collect();
        for (node, home) in asked {
            let hint = (node != home).then_some(home);
            match &write {
                Some(write) if node == config.me => {
                    self.keep(config, key, write, hint, out);
                    self.on_answer(config, node, name, Siblings::default(), out);
                }
                None if node == config.me => {
                    let all = self.all(config, key);
                    self.on_answer(config, node, name, all, out);
                }
                Some(write) => out.send(node, Message::Put(name, key, write.clone(), hint)),
                None => out.send(node, Message::Get(name, key)),
            }
        }
    }

    /// For each home node for which nobody has answered, the next node in the order stands in.
    pub(super) fn ask_stand_ins(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        for operation in self.operations.values_mut() {
            let Operation { key, asked, answers, .. } = operation;
            let has_answer = |home: &NodeId| {
                asked.iter().any(|(node, of)| of == home && answers.contains_key(node))
            };
            let silent: Vec<NodeId> =
                config.home(*key).iter().copied().filter(|home| !has_answer(home)).collect();
            let others = config.order(*key).iter().filter(|node| !asked.contains_key(node));
            let stand_ins: Vec<(NodeId, NodeId)> = others.copied().zip(silent).collect();
            if config.is_sloppy {
                asked.extend(stand_ins);
            }
        }
        let names: Vec<Name> = self.operations.keys().copied().collect();
        names.into_iter().for_each(|name| self.ask(config, name, out));
        if !self.operations.is_empty() {
            out.arm(Timer::Retry, config.reply_timeout.clone());
        }
    }

    pub(super) fn on_answer(
        &mut self,
        config: &Config,
        from: NodeId,
        name: Name,
        siblings: Siblings,
        out: &mut Out<'_, Self>,
    ) {
        let Some(operation) = self.operations.get_mut(&name) else { return };
        operation.answers.insert(from, siblings);
        let is_write = operation.write.is_some();
        let quorum = if is_write { config.write_quorum } else { config.read_quorum };
        if operation.answers.len() < quorum {
            return;
        }
        let Some(operation) = self.operations.remove(&name) else { return };
        if is_write {
            return out.reply(operation.id, Response::Kept(operation.key, name));
        }
        let mut all = Siblings::default();
        operation.answers.values().for_each(|it| _ = all.merge(config, it));
        self.contexts.entry(operation.key).or_default().extend(all.known());
        out.reply(operation.id, Response::There(all.clone()));
        self.repair(config, name, &operation, &all, out);
    }

    /// Sends what was found to the home nodes that had less.
    fn repair(
        &mut self,
        config: &Config,
        name: Name,
        operation: &Operation,
        all: &Siblings,
        out: &mut Out<'_, Self>,
    ) {
        let key = operation.key;
        let is_home = |node: &&NodeId| config.home(key).contains(node);
        let answers = operation.answers.iter().filter(|(_, had)| *had != all);
        for node in answers.map(|(node, _)| node).filter(is_home) {
            if *node == config.me {
                self.keep(config, key, all, None, out);
            } else {
                out.send(*node, Message::Put(name, key, all.clone(), None));
            }
        }
    }
}
