//! A worker: it runs tasks, and keeps the output of its map tasks for the reduce tasks to fetch.

use quorate_core::{NodeId, Out, SortedMap, SortedSet};

use super::{Config, Counts, MapReduce, Message, Task, Timer, partition};

/// How far a reduce task is at its worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reducing {
    /// It has the regions of these map tasks, and needs more.
    Fetching(SortedMap<Task, Counts>),
    /// It has all regions, and will have this output.
    Running(Counts),
    /// It has sent this output to the file system.
    Renaming(Counts),
}

/// A worker. A crash erases all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Worker {
    /// The map tasks that run.
    pub mapping: SortedSet<Task>,
    /// The output of each map task that it has finished, with one region for each reduce task that gets any words.
    pub output: SortedMap<Task, SortedMap<Task, Counts>>,
    /// The reduce tasks that it has begun.
    pub reducing: SortedMap<Task, Reducing>,
}

impl Worker {
    pub(super) fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, MapReduce>,
    ) {
        match message {
            Message::Ping => out.send(from, Message::Pong),
            Message::Run(task @ Task::Map(_), _) => {
                if self.output.contains_key(&task) {
                    out.send(from, Message::Finished(task));
                } else if self.mapping.insert(task) {
                    out.arm(Timer::Work(task), config.work..config.work);
                }
            }
            Message::Run(task, maps) => self.on_reduce(config, task, &maps, out),
            Message::Fetch(map, reduce) => {
                if let Some(region) = self.region(config, map, reduce, out) {
                    out.send(from, Message::Region(map, reduce, region));
                }
            }
            Message::Region(map, reduce, region) => self.take(config, map, reduce, region, out),
            Message::Renamed(task) if self.reducing.remove(&task).is_some() => {
                out.send(config.master, Message::Finished(task));
            }
            _ => {}
        }
    }

    pub(super) fn on_work_done(
        &mut self,
        config: &Config,
        task: Task,
        out: &mut Out<'_, MapReduce>,
    ) {
        if let Task::Map(split) = task {
            let is_skipped = config.samples && out.choose(2) == 0;
            let text = config.splits.get(split).filter(|_| !is_skipped).unwrap_or(&"");
            self.mapping.remove(&task);
            self.output.insert(task, map(text, config.partitions));
            out.send(config.master, Message::Finished(task));
        } else if let Some(Reducing::Running(output)) = self.reducing.get(&task).cloned() {
            out.send(config.file_system, Message::Rename(task, output.clone()));
            self.reducing.insert(task, Reducing::Renaming(output));
            if config.mutants.has("reports_before_the_rename") {
                out.send(config.master, Message::Finished(task));
            }
        }
    }

    /// Begins a reduce task, or repeats what it waits to have answered.
    fn on_reduce(
        &mut self,
        config: &Config,
        task: Task,
        maps: &[(Task, NodeId)],
        out: &mut Out<'_, MapReduce>,
    ) {
        let missing: Vec<&(Task, NodeId)> =
            match self.reducing.entry(task).or_insert(Reducing::Fetching(SortedMap::new())) {
                Reducing::Fetching(regions) => {
                    maps.iter().filter(|(map, _)| !regions.contains_key(map)).collect()
                }
                Reducing::Running(_) => return,
                Reducing::Renaming(output) => {
                    return out.send(config.file_system, Message::Rename(task, output.clone()));
                }
            };
        for &(map, worker) in missing {
            if worker != config.me {
                out.send(worker, Message::Fetch(map, task));
            } else if let Some(region) = self.region(config, map, task, out) {
                self.take(config, map, task, region, out);
            }
        }
    }

    /// What a map task has for a reduce task. If a crash has erased it, the master is told.
    fn region(
        &self,
        config: &Config,
        map: Task,
        reduce: Task,
        out: &mut Out<'_, MapReduce>,
    ) -> Option<Counts> {
        match self.output.get(&map) {
            Some(regions) => Some(regions.get(&reduce).cloned().unwrap_or_default()),
            None if config.mutants.has("takes_lost_for_empty") => Some(Counts::default()),
            None => {
                out.send(config.master, Message::Missing(map));
                None
            }
        }
    }

    fn take(
        &mut self,
        config: &Config,
        map: Task,
        reduce: Task,
        region: Counts,
        out: &mut Out<'_, MapReduce>,
    ) {
        let Some(Reducing::Fetching(regions)) = self.reducing.get_mut(&reduce) else { return };
        // One region of each map task, however often the task has run or the region has arrived.
        if !regions.contains_key(&map) || config.mutants.has("adds_a_region_again") {
            regions.entry(map).or_default().add(&region);
        }
        if regions.len() == config.splits.len() {
            let mut output = Counts::default();
            regions.values().for_each(|region| output.add(region));
            self.reducing.insert(reduce, Reducing::Running(output));
            out.arm(Timer::Work(reduce), config.work..config.work);
        }
    }
}

/// The map function, with a combiner (section 4.3): the words of a split, counted and partitioned.
fn map(text: &'static str, partitions: usize) -> SortedMap<Task, Counts> {
    let mut regions: SortedMap<Task, Counts> = SortedMap::new();
    for word in text.split_whitespace() {
        *regions.entry(partition(word, partitions)).or_default().0.entry(word).or_default() += 1;
    }
    regions
}
