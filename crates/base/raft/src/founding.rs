//! How a group begins: a new member takes part once it has heard from every member that the group begins with.
//!
//! A member that finds nothing on its disk is new, or it has forgotten everything. Those who have met it can tell it
//! (`memory`), but only if they can be reached. If a majority of the disks were emptied while all others are down, the
//! emptied members would elect one of themselves, and acknowledge writes to a second group in the place of the first. So a
//! member that holds no entry and has never voted neither votes nor takes entries before each of the others has told
//! it, once, what it knows of it. A member that has met it makes it be reborn; if none has, it is new to all of them, and
//! nothing was ever committed or elected with its help.
//!
//! While it waits it does not tell which run it is in. No member knows it then, so it can be emptied and started again, and is
//! still new: it has taken no part in anything that it could have forgotten.
//!
//! What it was told, it remembers durably ([`KnownIncarnation::told_in`](super::KnownIncarnation::told_in)), so the members
//! need not all be up at the same time. The price is that a group does not begin while one of its members was never up, even
//! if the others are a majority. [`Config::awaits_founders`] chooses.
//!
//! A group that has begun does not need all its members, and may let one go that another still waits for. So a leader that
//! is asked again and again by a member that it sends the log has it begin another incarnation, and takes it in again as one
//! that has forgotten everything (`memory`). Whether it has is of no matter then. A member that answers before it is told has
//! stopped waiting, and keeps its vote.

use std::time::Duration;

use quorate_core::{NodeId, Out};

use super::log::Index;
use super::memory::Handshake;
use super::message::Message;
use super::{Config, Raft, Role, Timer};

/// How often a member asks a leader what it knows of it, without an answer to what it is sent, before it is taken in as one
/// that has forgotten everything: for about half a minute.
pub const ASKED_MAX: u32 = 400;

impl Raft {
    /// The members that this one has yet to hear before it takes part; none if it is not new.
    pub fn awaited(&self, config: &Config) -> Vec<NodeId> {
        if !self.is_new(config) {
            return Vec::new();
        }
        let others =
            self.memberships.newest().nodes().into_iter().filter(|node| *node != config.me);
        others.filter(|node| !self.memory.was_told_by(*node)).collect()
    }

    /// Whether this member is new, and may know nothing of what it has forgotten.
    pub(super) fn awaits_founders(&self, config: &Config) -> bool {
        self.is_new(config) && !self.awaited(config).is_empty()
    }

    fn is_new(&self, config: &Config) -> bool {
        config.awaits_founders
            && self.log.last_index() == Index(0)
            && self.vote.is_none()
            && self.memory.incarnation == 0
            && !config.mutants.has("founds_with_a_majority")
    }

    /// Asks the others what they know of us, again and again: they may not have been there before. All of them are asked,
    /// for this is also how those who wait for us are told what we know of them.
    pub(super) fn ask_founders(&self, config: &Config, out: &mut Out<'_, Self>) {
        for peer in self.memberships.newest().nodes().into_iter().filter(|node| *node != config.me)
        {
            let handshake = Handshake { boot: 0, ..self.handshake_for(peer) };
            out.send(peer, Message::Hello { handshake });
        }
        out.arm(Timer::Election, config.heartbeat_interval..config.heartbeat_interval * 2);
    }

    /// A member has told us for the first time what it knows of us. If it was the last that we awaited, we take part: the
    /// others are to know our run, and there should be a leader soon, as after a start.
    pub(super) fn on_first_told(&self, config: &Config, out: &mut Out<'_, Self>) {
        if self.is_new(config) && self.awaited(config).is_empty() {
            self.say_hello(config, out);
            out.arm(Timer::Election, Duration::ZERO..config.election_timeout);
        }
    }

    /// Leader: a member asks what we know of it. One that takes part does so once a run, and then answers what it is sent.
    pub(super) fn on_asked(&mut self, config: &Config, from: NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        if config.awaits_founders
            && let Some(asker) = leader.progress.get_mut(&from)
        {
            asker.was_asked();
        }
    }
}
