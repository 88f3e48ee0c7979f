//! Execution (section 4.3.2): dependencies come before dependents; commands that depend on each other are ordered by
//! sequence number.

use quorate_core::sorted::Keys;
use quorate_core::{Out, SortedMap, SortedSet};

use super::{Command, Config, EPaxos, Instance};

/// What a search knows of an instance that it has come to.
#[derive(Clone, Copy)]
struct Visit {
    /// How many instances were visited before it.
    number: usize,
    /// The least number that is known to be reached from here, among those that are in no component yet.
    least: usize,
    /// Where it is among those that are in no component yet; none once it is in one.
    place: Option<usize>,
    /// Whether something that it depends on is not committed.
    is_blocked: bool,
}

impl EPaxos {
    /// Executes what can be: each set of instances that depend on each other, once all that it depends on is executed.
    pub(super) fn execute(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let ready = self.ready();
        if ready.is_empty() {
            return;
        }
        let before = self.executed.len();
        for component in ready {
            // All replicas have the same attributes, so all order the component alike.
            let mut component: Vec<_> = component
                .into_iter()
                .filter_map(|instance| Some((self.decided(instance)?, instance)))
                .map(|(attributes, instance)| (attributes.seq, instance, attributes.command))
                .collect();
            // Execution linearizability: a command that was proposed once another was committed has the greater number.
            if config.mutants.has("ignores_sequence_numbers") {
                component.sort_unstable_by_key(|(_, instance, _)| *instance);
            } else {
                component.sort_unstable_by_key(|(seq, instance, _)| (*seq, *instance));
            }
            for (_, instance, command) in component {
                self.done.insert(instance);
                self.executed.extend(command);
            }
        }
        let executed: SortedSet<Command> = self.executed[before..].iter().copied().collect();
        self.waiting.retain(|id, command| {
            let is_executed = executed.contains(command);
            if is_executed {
                out.reply(*id, *command);
            }
            !is_executed
        });
    }

    /// The strongly connected components of the graph of dependencies that can be executed, dependencies before dependents
    /// (Tarjan, "Depth-first search and linear graph algorithms", 1972). Takes time in proportion to what is not executed yet.
    fn ready(&self) -> Vec<Vec<Instance>> {
        let mut ready = Vec::new();
        let mut visits: SortedMap<Instance, Visit> = SortedMap::new();
        let mut open: Vec<Instance> = Vec::new();
        for (root, _) in self.committed().filter(|(instance, _)| !self.done.contains(instance)) {
            let mut path: Vec<(Instance, Keys<'_, Instance>)> = Vec::new();
            let mut next = (!visits.contains_key(&root)).then_some(root);
            loop {
                if let Some((instance, attributes)) =
                    next.take().and_then(|next| Some((next, self.decided(next)?)))
                {
                    let (number, place) = (visits.len(), Some(open.len()));
                    let visit = Visit { number, least: number, place, is_blocked: false };
                    visits.insert(instance, visit);
                    open.push(instance);
                    path.push((instance, attributes.deps.iter()));
                }
                let Some((instance, deps)) = path.last_mut() else { break };
                let instance = *instance;
                if let Some(dependency) = deps.find(|dependency| !self.done.contains(dependency)) {
                    let there = visits.get(dependency).copied();
                    let Some(here) = visits.get_mut(&instance) else { break };
                    match there {
                        Some(there) if there.place.is_some() => {
                            here.least = here.least.min(there.number);
                        }
                        Some(there) => here.is_blocked |= there.is_blocked,
                        None if self.decided(*dependency).is_some() => next = Some(*dependency),
                        None => here.is_blocked = true,
                    }
                    continue;
                }
                path.pop();
                let Some(visit) = visits.get(&instance).copied() else { break };
                if let (Some(place), true) = (visit.place, visit.least == visit.number) {
                    let component = open.split_off(place);
                    for member in &component {
                        visits.insert(*member, Visit { place: None, ..visit });
                    }
                    if !visit.is_blocked {
                        ready.push(component);
                    }
                }
                if let Some(before) = path.last().and_then(|(before, _)| visits.get_mut(before)) {
                    before.least = before.least.min(visit.least);
                    before.is_blocked |= visit.is_blocked;
                }
            }
        }
        ready
    }
}
