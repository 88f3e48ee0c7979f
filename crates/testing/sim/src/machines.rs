//! Machines with several event loops.
//!
//! Each loop is a node of the simulation, with a host, a disk and links of its own, so a fault may strike one loop alone. Only a
//! crash strikes all loops of a machine, because they are one process. A protocol knows its peers by the names of their
//! machines, and its messages go to the same loop there, if that loop takes connections.

use quorate_core::NodeId;

/// How the nodes of a simulation are the event loops of machines. The first loops come first: with three machines, n1 to n3 are
/// their first loops, and n4 is the second loop of machine n1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machines {
    /// How many machines there are.
    pub count: usize,
    /// How many event loops each has.
    pub loops: usize,
    /// How many loops of each machine take connections, at least two. The list repeats; if it is empty, all loops do.
    pub readers: &'static [usize],
}

impl Machines {
    /// So many machines with so many loops each.
    pub fn alike(count: usize, loops: usize) -> Self {
        Machines { count, loops, readers: &[] }
    }

    /// The loop of a machine that gets the messages of a node, as on a real peer port.
    pub(crate) fn reader(self, machine: NodeId, sender: NodeId) -> NodeId {
        let readers = self.readers.iter().cycle().nth(machine.0 as usize - 1);
        match (self.loop_of(sender), readers) {
            (number @ 1.., Some(readers)) => self.node(machine, 1 + (number - 1) % (readers - 1)),
            (number, _) => self.node(machine, number),
        }
    }

    /// The name of a node's machine, which is also that of the machine's first loop.
    pub fn machine_of(self, node: NodeId) -> NodeId {
        NodeId((node.0 - 1) % self.count as u64 + 1)
    }

    /// The machine of each of some nodes, in ascending order.
    pub fn machines_of(
        self,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> impl Iterator<Item = NodeId> {
        let mut machines = Vec::from_iter(nodes.into_iter().map(|node| self.machine_of(node)));
        machines.sort_unstable();
        machines.into_iter()
    }

    /// Which loop of its machine a node is, counted from 0.
    pub fn loop_of(self, node: NodeId) -> usize {
        (node.0 as usize - 1) / self.count
    }

    /// The node that is a loop of a machine.
    pub fn node(self, machine: NodeId, event_loop: usize) -> NodeId {
        NodeId(machine.0 + (event_loop * self.count) as u64)
    }
}
