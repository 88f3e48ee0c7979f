//! The master: it decides who is in the chain, and tells all.

use quorate_core::{Input, NodeId, Out, SortedMap, SortedSet};

use super::{Chain, Config, Message, Node, Timer};
use crate::replication::Server;

/// The state of the master.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Master {
    chain: Chain,
    /// The last run of each node that was in the chain. A server that has left it does not return as the same.
    runs: SortedMap<NodeId, u64>,
    /// Who has sent a heartbeat since the last look.
    heard: SortedSet<NodeId>,
    /// The nodes that have ever sent one. Their first start is on their disks.
    started: SortedSet<NodeId>,
}

impl Master {
    pub(super) fn new(config: &Config) -> Self {
        let runs = config.servers.iter().map(|node| (*node, 1)).collect();
        Master {
            chain: Chain::first(config),
            runs,
            heard: SortedSet::new(),
            started: SortedSet::new(),
        }
    }

    /// The chain, as it has to be.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Whether a server has ever reported. Only then can the master take it out of the chain.
    pub fn has_heard_of(&self, server: NodeId) -> bool {
        self.started.contains(&server)
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Node>, out: &mut Out<'_, Node>) {
        match input {
            Input::Deliver { from, message: Message::Alive(run, known) } => {
                self.heard.insert(from);
                self.started.insert(from);
                let before = self.runs.get(&from).copied().unwrap_or(u64::MAX);
                if run > before {
                    self.append(config, Server { node: from, run }, out);
                } else if known < self.chain.number {
                    out.send(from, Message::Chain(self.chain.clone()));
                }
            }
            Input::Fire(Timer::Look) => {
                let heard = std::mem::take(&mut self.heard);
                let mut servers = self.chain.servers.clone();
                // A server that was never heard may come back with an empty disk. It then takes itself for a member of the first
                // chain and answers reads, so no write may be committed without it.
                let stays = |node: &NodeId| heard.contains(node) || !self.started.contains(node);
                servers.retain(|server| stays(&server.node));
                self.change(config, servers, out);
                out.arm(Timer::Look, config.failure_timeout.clone());
            }
            _ => {}
        }
    }

    /// Takes a server that has stopped out of the chain, and puts the one that has come back in its stead at the end.
    fn append(&mut self, config: &Config, server: Server, out: &mut Out<'_, Node>) {
        let mut servers = self.chain.servers.clone();
        servers.retain(|it| it.node != server.node);
        if !servers.is_empty() {
            self.runs.insert(server.node, server.run);
            servers.push(server);
            self.change(config, servers, out);
        }
    }

    /// Changes the chain, unless no server would be left: the last one has what no other has.
    fn change(&mut self, config: &Config, servers: Vec<Server>, out: &mut Out<'_, Node>) {
        if servers.is_empty() || servers == self.chain.servers {
            return;
        }
        self.chain = Chain { number: self.chain.number + 1, servers };
        for node in &config.servers {
            out.send(*node, Message::Chain(self.chain.clone()));
        }
    }
}
