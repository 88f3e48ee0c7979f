//! Handles the [calls of a standby's member](quorate_duties::standby), and holds the reads between two restore points.

use std::collections::VecDeque;

use quorate_core::RequestId;
use quorate_duties::standby::{
    AwaitPoint, CheckMirror, ClosePoint, Fed, FeedMirror, GetOwnRecords, GetSourceDirectory,
    OpenPoint, ProposeOwn,
};
use quorate_duties::table::{Handlers, Responses};
use quorate_engine::EngineError;
use quorate_hosting::{Hosts, Shards};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::{Groups, ROOT};
use quorate_root::error::Error;

use crate::Config;
use crate::service::NodeRequest;

/// The calls that wait for a whole restore point, oldest first.
pub(crate) struct HeldReads {
    /// Each with the tick at which it has come.
    calls: VecDeque<(u64, RequestId, NodeRequest)>,
    calls_max: usize,
    ticks: u64,
    ticks_max: u64,
}

impl HeldReads {
    pub(crate) fn new(config: &Config) -> Self {
        let ticks_max = config.raft.request_timeout.div_duration_f64(config.upkeep_interval) as u64;
        HeldReads {
            calls: VecDeque::new(),
            calls_max: config.raft.requests_max,
            ticks: 0,
            ticks_max,
        }
    }

    pub(crate) fn hold(&mut self, id: RequestId, request: NodeRequest, answers: &mut Responses) {
        match self.calls.len() < self.calls_max {
            true => self.calls.push_back((self.ticks, id, request)),
            false => answers.fail(id, Error::TooManyRequests),
        }
    }

    pub(crate) fn release(&mut self) -> Option<(RequestId, NodeRequest)> {
        self.calls.pop_front().map(|(_, id, request)| (id, request))
    }

    /// Ends the calls that have waited for as long as any request may take.
    pub(crate) fn tick(&mut self, answers: &mut Responses) {
        self.ticks += 1;
        let oldest = self.ticks.saturating_sub(self.ticks_max);
        while let Some((_, id, _)) = self.calls.pop_front_if(|(since, ..)| *since < oldest) {
            answers.fail(id, Error::NoLeader);
        }
    }
}

pub(crate) fn register(calls: &mut Handlers<'_, Hosts>) {
    calls.on(|_, ClosePoint, step| {
        step.cx.host.close_point();
        Some(())
    });
    calls.on(|_, AwaitPoint, _| Some(()));
    calls.await_point(|_: &AwaitPoint| true);
    calls.on(|keyspaces, FeedMirror { kind, group, feed }, step| {
        Some(match kind {
            None => step.roots.0.get_mut(&ROOT)?.feed(feed, &mut step.cx),
            Some(kind) => with_shards(keyspaces, kind, |it| it.feed(group, feed, &mut step.cx)),
        })
    });
    calls.on(|keyspaces, CheckMirror { kind, shard }, step| {
        Some(with_shards(keyspaces, kind, |it| it.check_mirror(&shard, &mut step.cx)))
    });
    calls.on(|_, GetSourceDirectory, step| Some(step.need_root()?.source_directory()));
    calls.on(|keyspaces, OpenPoint { time, directory }, step| {
        let root = step.roots.0.get_mut(&ROOT)?;
        root.reach_point(directory, &mut step.cx);
        if let Some(state) = root.take_state() {
            step.cx.follow(&mut keyspaces.owners(step.roots), state);
        }
        step.cx.open_point(&mut keyspaces.owners(step.roots), time);
        Some(())
    });
    calls.on(|_, GetOwnRecords, step| Some(step.need_root()?.own_records()));
    calls.on(|_, ProposeOwn(record), step| {
        step.roots.0.get_mut(&ROOT)?.propose_own(step.id, &record, &mut step.cx);
        None
    });
}

fn with_shards(keyspaces: &mut Hosts, kind: Kind, act: impl FnOnce(&mut Shards) -> Fed) -> Fed {
    match keyspaces.shards_mut().find(|it| it.kind() == Some(kind)) {
        Some(shards) => act(shards),
        None => Fed::Failed(EngineError::Io {
            action: "replay",
            what: format!("a keyspace of kind {}", kind.0),
            why: "this version does not know it; upgrade the standby".into(),
        }),
    }
}
