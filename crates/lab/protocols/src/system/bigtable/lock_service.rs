//! The lock service, with the master inside: a server is alive while it has its lock, and only then has tablets.

use quorate_core::{Input, NodeId, Out, SortedMap};

use super::{Bigtable, Config, Epoch, Message, Record, Session, Tablet, Timer};

/// The lock service. All of it is on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LockService {
    /// The newest session of each server, and whether it has its lock.
    pub locks: SortedMap<NodeId, (Session, bool)>,
    /// The newest assignment of each tablet. It ends with the lock of its session.
    pub root: SortedMap<Tablet, (Epoch, NodeId, Session)>,
}

impl LockService {
    /// The server of a tablet, unless the tablet is unassigned.
    pub fn server_of(&self, tablet: Tablet) -> Option<NodeId> {
        let (_, server, session) = self.root.get(&tablet)?;
        (self.locks.get(server) == Some(&(*session, true))).then_some(*server)
    }

    pub(super) fn apply(&mut self, record: &Record) {
        match *record {
            Record::Lock(server, session, is_held) => {
                self.locks.insert(server, (session, is_held));
            }
            Record::Assigned(tablet, epoch, server, session) => {
                self.root.insert(tablet, (epoch, server, session));
            }
            Record::Began(_) | Record::Changed(..) => {}
        }
    }

    /// A lock may have been renewed just before the crash, so each gets its whole time again.
    pub(super) fn restart_timers(&self, config: &Config, out: &mut Out<'_, Bigtable>) {
        for (server, _) in self.locks.iter().filter(|(_, (_, is_held))| *is_held) {
            out.arm(Timer::Expire(*server), config.lease..config.lease);
        }
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Bigtable>,
        out: &mut Out<'_, Bigtable>,
    ) {
        match input {
            Input::Deliver { from, message: Message::KeepAlive(session, attempt) } => {
                self.on_keep_alive(config, from, session, attempt, out);
            }
            Input::Deliver { from, message: Message::Locate(tablet) } => {
                if let Some(server) = self.server_of(tablet) {
                    out.send(from, Message::Located(tablet, server));
                }
            }
            // Section 5.2: the master deletes the server's file, so this session never serves again.
            Input::Fire(Timer::Expire(server)) => {
                if let Some((session, _)) = self.locks.get(&server) {
                    self.persist(Record::Lock(server, *session, false), out);
                }
            }
            _ => {}
        }
    }

    fn on_keep_alive(
        &mut self,
        config: &Config,
        server: NodeId,
        session: Session,
        attempt: u64,
        out: &mut Out<'_, Bigtable>,
    ) {
        match self.locks.get(&server) {
            Some(lock) if *lock == (session, true) => {}
            Some((newest, _)) if session <= *newest => {
                return out.send(server, Message::Expired(session));
            }
            // The session before it has lost its memory, so its tablets are free without a wait.
            _ => self.persist(Record::Lock(server, session, true), out),
        }
        out.arm(Timer::Expire(server), config.lease..config.lease);
        // One tablet at a time, so that the servers share them.
        let tablets = || (0..config.tablets).map(Tablet);
        if let Some(tablet) = tablets().find(|tablet| self.server_of(*tablet).is_none()) {
            let last = self.root.get(&tablet).map_or(0, |(epoch, ..)| epoch.0);
            self.persist(Record::Assigned(tablet, Epoch(last + 1), server, session), out);
        }
        let own = tablets().filter(|tablet| self.server_of(*tablet) == Some(server));
        let own = own.map(|tablet| (tablet, self.root[&tablet].0)).collect();
        out.send(server, Message::Held(session, attempt, own));
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Bigtable>) {
        self.apply(&record);
        out.persist(record);
    }
}
