//! Eventual keys as a keyspace of the node: the guest, which has no shards.

use std::task::Poll;

use quorate_backup::BackupPart;
use quorate_core::{GroupId, Input, NodeId, UnixMillis};
use quorate_duties::Call;
use quorate_eventual::{self as eventual, Message};
use quorate_hosting::{
    CallTable, Config, Durable, Found, KeyspaceHost, KeyspaceSpec, Shards, Step,
};
use quorate_kv::request::Revision;
use quorate_members::removal_check::RemovalCheck;
use quorate_multiraft::archive::ArchivedGroups;
use quorate_multiraft::backup::Exported;
use quorate_multiraft::care::{self, ReplicaInfo, Task};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::health::ReplicaReport;
use quorate_multiraft::{Context, Host, Notice, Timer};
use quorate_root::{Root, levels};

use super::{Answer, EventualHost, calls};
use crate::{AskMachine, EVENTUAL, EventualBackup, PrefixDirectory, RingRemovalCheck};

/// Eventual keys, for a node's list.
#[derive(Debug)]
pub struct EventualSpec;

/// A node's settings for eventual keys. The node sets its own id, its tick and its limits for requests.
#[derive(Clone, Debug)]
pub struct EventualSettings(pub eventual::Config);

impl Default for EventualSettings {
    fn default() -> Self {
        EventualSettings(eventual::Config::new(NodeId(0)))
    }
}

impl KeyspaceSpec for EventualSpec {
    fn kind(&self) -> Kind {
        Kind::GUEST
    }

    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        cx: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost> {
        let EventualSettings(mut own) = config.settings.get();
        (own.me, own.tick_interval) = (config.raft.me, config.upkeep_interval);
        if let Some(bytes) = config.request_bytes_max {
            own.held_bytes_max = own.held_bytes_max.min(bytes);
            own.flushing_bytes_max = own.flushing_bytes_max.min(bytes as u64 / 3);
        }
        let is_active = cx.host.is_home_of_guest() && !config.is_offline && !config.is_standby;
        let (stored, engines) = (std::mem::take(&mut found.guest), found.engines.clone());
        Box::new(EventualHost::recover(own, is_active, stored, engines, found.synced, cx))
    }

    fn register(&self, calls: &mut CallTable) {
        calls::register(calls);
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&EventualBackup)
    }

    fn removal_check(&self) -> Option<&'static dyn RemovalCheck> {
        Some(&RingRemovalCheck)
    }
}

impl KeyspaceHost for EventualHost {
    fn shards(&self) -> Option<&Shards> {
        None
    }

    fn shards_mut(&mut self) -> Option<&mut Shards> {
        None
    }

    fn advance(&mut self, step: &mut Step<'_>) {
        self.follow(&mut step.cx);
        self.tell_watchers(step);
        for Answer { id, response, is_early } in self.answers.drain(..) {
            let answers = if is_early { &mut step.answers.early } else { &mut step.answers.gated };
            answers.push((id, AskMachine::answer(response)));
        }
    }

    fn close(self: Box<Self>, volumes: &mut Durable) {
        volumes.engines.extend(self.machine.map(|it| (EVENTUAL, it.into_engine())));
    }

    fn fire(&mut self, timer: Timer, step: &mut Step<'_>) {
        if timer == Timer::Tick {
            self.tick(&mut step.cx);
        } else if timer == Timer::Model(Kind::GUEST) {
            self.step(Input::Fire(eventual::Timer::Work), &mut step.cx);
        }
    }

    /// A message that cannot be read is lost, as any message may be.
    fn hear(
        &mut self,
        from: NodeId,
        notice: &Notice,
        arrived_at: UnixMillis,
        cx: &mut Context<'_>,
    ) {
        let Notice::Guest { message } = notice else { return };
        self.note_time(arrived_at, cx.host);
        if let Ok(message) = Message::decode(message.clone()) {
            self.step(Input::Deliver { from, message }, cx);
        }
    }

    fn lose(&mut self, peer: NodeId, cx: &mut Context<'_>) {
        self.step(Input::Lost { peer }, cx);
    }

    /// Root's leader changes the ring when the members or their zones have changed.
    fn next_directory(&self, root: Option<&Root>, host: &Host) -> Option<Directory> {
        let root = root.filter(|root| root.raft().is_leader())?;
        let has_zones = root.store().level() >= levels::RING_ZONES;
        host.directory().due_ring(root.raft().committed_membership(), has_zones)
    }

    fn on_clock_reading(&mut self, steady: UnixMillis, cx: &mut Context<'_>) {
        self.note_time(steady, cx.host);
    }

    fn tend(
        &mut self,
        group: GroupId,
        task: Task,
        step: &mut Step<'_>,
    ) -> Option<Poll<care::Answer>> {
        (group == EVENTUAL).then(|| Poll::Ready(self.care(task, step.cx.host)))
    }

    /// Keeps the hints while a backup runs.
    fn hold_for_backup(&mut self, revision: Option<Revision>) {
        self.machine.iter_mut().for_each(|machine| machine.set_in_backup(revision.is_some()));
    }

    fn archived(&mut self) -> Option<&mut dyn ArchivedGroups> {
        Some(self)
    }

    fn why_halted(&self) -> Option<String> {
        let number = self.unread_record?;
        Some(format!(
            "record {number} of the log is about eventual keys, and this version cannot read it; upgrade this node"
        ))
    }

    fn on_synced(&mut self, upto: u64, cx: &mut Context<'_>) {
        self.synced = upto;
        self.step(Input::Synced { upto }, cx);
    }

    /// Activates the machine if the layout puts it into this loop.
    fn on_layout(&mut self, host: &Host) {
        self.is_active =
            host.is_home_of_guest() && self.unread_record.is_none() && !host.is_standby();
    }

    fn lacks_unsharded(&mut self, host: &Host) -> bool {
        !host.is_standby() && self.check_lacks_keys(host)
    }

    fn unsharded_info(&self) -> Option<ReplicaInfo> {
        self.info()
    }

    fn unsharded_report(&self, host: &Host) -> Option<ReplicaReport> {
        match host.directory().eventual().filter(|_| host.is_standby()) {
            // Each member of a standby has all keys of its point.
            Some(keys) => Some(ReplicaReport::of_guest(keys.version, true, false)),
            None => self.report(host),
        }
    }

    fn export_unsharded(&self) -> Option<Exported> {
        self.export()
    }
}
