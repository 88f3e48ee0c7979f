//! The view service: it decides which server is the primary, and which one the backup.

use quorate_core::{Input, NodeId, Out, SortedSet};

use super::{Config, Message, Node, Record, Timer, View};

/// The state of the view service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ViewService {
    view: View,
    /// Whether the primary has said that its backup has everything.
    is_backup_ready: bool,
    /// Who has sent a heartbeat since the last look.
    heard: SortedSet<NodeId>,
}

impl ViewService {
    pub(super) fn new(config: &Config, view: View, out: &mut Out<'_, Node>) -> Self {
        out.arm(Timer::Look, config.failure_timeout.clone());
        ViewService { view, is_backup_ready: false, heard: SortedSet::new() }
    }

    /// The present view.
    pub fn view(&self) -> View {
        self.view
    }

    /// Whether the primary has said that its backup has everything.
    pub fn is_backup_ready(&self) -> bool {
        self.is_backup_ready
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Node>, out: &mut Out<'_, Node>) {
        match input {
            Input::Deliver { from, message: Message::Ping(known, ready) } => {
                self.heard.insert(from);
                self.is_backup_ready |= from == self.view.primary && ready == self.view.number;
                if known < self.view.number && !config.mutants.has("tells_of_a_view_once") {
                    out.send(from, Message::View(self.view));
                }
            }
            Input::Fire(Timer::Look) => {
                self.look(config, out);
                out.arm(Timer::Look, config.failure_timeout.clone());
            }
            _ => {}
        }
    }

    fn look(&mut self, config: &Config, out: &mut Out<'_, Node>) {
        let heard = std::mem::take(&mut self.heard);
        let View { number, primary, backup } = self.view;
        let is_up = |node: &NodeId| heard.contains(node);
        let is_spare = |node: &&NodeId| is_up(node) && **node != primary && Some(**node) != backup;
        let spare = config.servers.iter().find(is_spare).copied();
        let is_ready = self.is_backup_ready || config.mutants.has("promotes_any_backup");
        let (new_primary, new_backup) = match backup.filter(is_up) {
            // The primary may be alive. It cannot answer any more once its backup knows the new view.
            Some(backup) if !is_up(&primary) && is_ready => (backup, spare),
            // A backup that may be all that is left of the primary's data is kept.
            None if is_up(&primary) => (primary, spare),
            _ => return,
        };
        if (new_primary, new_backup) != (primary, backup) {
            self.view = View { number: number + 1, primary: new_primary, backup: new_backup };
            self.is_backup_ready = false;
            out.persist(Record::View(self.view));
            config.servers.iter().for_each(|node| out.send(*node, Message::View(self.view)));
        }
    }
}
