//! A node: a voter in some groups, the leader of some, and the place where clients write, read and watch.

use std::collections::VecDeque;

use quorate_core::{Input, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::leading::{Leading, Role};
use super::reader::Reader;
use super::{
    Config, Entry, Group, Message, Purpose, Replicate, Request, Response, Revision, Term, Timer,
    Voter, Write,
};

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started.
    Started,
    /// All that it keeps of a group.
    Group(Group, Voter),
}

/// What survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    starts: u64,
    groups: SortedMap<Group, Voter>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    incarnation: u64,
    /// One for each group.
    voters: Vec<Voter>,
    /// Each is of the newest term that the node knows of its group.
    leading: SortedMap<Group, Leading>,
    writes: SortedMap<RequestId, (Group, Write)>,
    reader: Reader,
    /// What the reader has last asked of each shard.
    asked: SortedMap<Group, Message>,
    armed: SortedSet<Timer>,
}

/// The effects of one step. A node takes its messages to itself within the step, before anything leaves it.
pub(super) struct Outbox<'a, 'b> {
    pub(super) config: &'a Config,
    out: &'a mut Out<'b, Node>,
    own: VecDeque<Message>,
    /// Messages for leaders, which the node has yet to address.
    requests: Vec<Message>,
}

impl Outbox<'_, '_> {
    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        if to == self.config.me { self.own.push_back(message) } else { self.out.send(to, message) }
    }

    /// Sends a message to the leader of the group that it is for.
    pub(super) fn request(&mut self, message: Message) {
        self.requests.push(message);
    }

    /// Sends a leader's message to the voters. A campaign goes to all nodes, so that they know where to send their requests.
    pub(super) fn replicate(&mut self, group: Group, term: Term, message: Replicate) {
        let Config { nodes, groups, .. } = self.config;
        let to = if message == Replicate::Campaign { nodes } else { &groups[group.0].voters };
        to.iter().for_each(|node| self.send(*node, Message::Group(group, term, message.clone())));
    }
}

impl Node {
    /// The newest term that it knows of a group.
    pub fn term(&self, group: Group) -> Term {
        self.voters.get(group.0).map_or(Term::default(), |voter| voter.term)
    }

    /// The groups that it believes to lead or campaigns for, each with whether its term is open.
    pub fn leads(&self) -> impl Iterator<Item = (Group, bool)> {
        self.leading.iter().map(|(group, leading)| (*group, leading.replication.is_open()))
    }

    /// Where it stands as a leader: at the current revision in root, at the settled one in a shard.
    pub fn revision(&self, group: Group) -> Option<Revision> {
        match &self.leading.get(&group)?.role {
            Role::Root(sequencer) => sequencer.current(),
            Role::Shard(leader) => Some(leader.settled()),
        }
    }

    /// The entries of a group that it has committed as the leader.
    pub fn committed(&self, group: Group) -> &[Entry] {
        self.leading.get(&group).map_or(&[], |leading| leading.replication.committed())
    }

    /// How many rounds root's voters have answered for it as the sequencer of its term.
    pub fn rounds(&self) -> u64 {
        match self.leading.get(&Group::ROOT).map(|leading| &leading.role) {
            Some(Role::Root(sequencer)) => sequencer.rounds(),
            _ => 0,
        }
    }

    /// For each shard, the revision up to which the node has its writes.
    pub fn positions(&self) -> &SortedMap<Group, Revision> {
        self.reader.positions()
    }

    /// The revision up to which its watch has delivered all writes.
    pub fn delivered(&self) -> Revision {
        self.reader.delivered()
    }

    /// How many requests of clients it has not answered.
    pub fn open_requests(&self) -> usize {
        self.writes.len() + self.reader.open()
    }

    fn on_request(&mut self, id: RequestId, request: Request, outbox: &mut Outbox<'_, '_>) {
        let mutants = outbox.config.mutants;
        let at = match request {
            Request::Write(shard, write) if self.positions().contains_key(&shard) => {
                self.writes.insert(id, (shard, write));
                return outbox.request(Message::Put(shard, write));
            }
            Request::Write(..) => return outbox.out.reply(id, Response::NoSuchShard),
            Request::Watch => return self.reader.watch(id),
            Request::Read => None,
            Request::ReadAt(revision) => Some(revision),
        };
        if self.reader.read(id, at, mutants) {
            outbox.request(Message::Ask(Purpose::Client(self.incarnation, id), 0));
        }
        for leading in self.leading.values_mut().filter(|_| mutants.has("proves_in_parallel")) {
            if let Role::Shard(leader) = &mut leading.role {
                leader.prove_early();
            }
            leading.act(outbox);
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, outbox: &mut Outbox<'_, '_>) {
        if let Message::Grant(..) = message {
            self.disarm(Timer::Elect(Group::ROOT), outbox);
        }
        match message {
            Message::Group(group, term, it) => self.on_replicate(from, (group, term), it, outbox),
            Message::Grant(Purpose::Client(incarnation, id), current) => {
                // Request ids begin again after a crash, and an older revision may lack writes that the client knows.
                let is_trusted = outbox.config.mutants.has("takes_a_grant_from_before_its_crash");
                if (incarnation == self.incarnation || is_trusted)
                    && let Some(refusal) = self.reader.on_current(id, current)
                {
                    outbox.out.reply(id, refusal);
                }
            }
            Message::Written(shard, event) => {
                self.disarm(Timer::Elect(shard), outbox);
                for (id, _) in self.writes.extract_if(.., |_, it| *it == (shard, event.1)) {
                    outbox.out.reply(id, Response::Written(event));
                }
            }
            Message::Settled(shard, after, upto, events) => {
                self.disarm(Timer::Elect(shard), outbox);
                self.reader.on_settled(shard, after, upto, events, outbox.config.mutants);
            }
            message => {
                if let Some(leading) = self.leading.get_mut(&addressee(&message)) {
                    leading.on_message(from, &message);
                    leading.act(outbox);
                }
            }
        }
    }

    fn on_replicate(
        &mut self,
        from: NodeId,
        (group, term): (Group, Term),
        message: Replicate,
        outbox: &mut Outbox<'_, '_>,
    ) {
        let Some(placement) = outbox.config.groups.get(group.0) else { return };
        if term > self.term(group) {
            self.enter(group, term, outbox);
        }
        let voter = &mut self.voters[group.0];
        let answer = match message {
            Replicate::Campaign | Replicate::Store(_) | Replicate::Confirm(_)
                if term < voter.term =>
            {
                Replicate::Outdated
            }
            Replicate::Campaign if !placement.voters.contains(&outbox.config.me) => return,
            Replicate::Campaign => Replicate::Vote(voter.stored_in, voter.log.clone()),
            Replicate::Store(log) => {
                if voter.store(log) {
                    outbox.out.persist(Record::Group(group, voter.clone()));
                }
                Replicate::Stored(voter.log.len())
            }
            Replicate::Confirm(round) => Replicate::Confirmed(round),
            answer => {
                if let Some(leading) = self.leading.get_mut(&group).filter(|_| term == voter.term) {
                    leading.on_answer(from, answer, outbox);
                    leading.act(outbox);
                }
                return;
            }
        };
        outbox.send(from, Message::Group(group, voter.term, answer));
    }

    /// Moves on to a newer term: the node stops leading, and turns to the new leader.
    fn enter(&mut self, group: Group, term: Term, outbox: &mut Outbox<'_, '_>) {
        self.voters[group.0].term = term;
        outbox.out.persist(Record::Group(group, self.voters[group.0].clone()));
        self.leading.remove(&group);
        self.disarm(Timer::Elect(group), outbox);
        outbox.requests.retain(|request| addressee(request) != group);
        outbox.requests.extend(self.unanswered().filter(|request| addressee(request) == group));
    }

    fn campaign(&mut self, group: Group, outbox: &mut Outbox<'_, '_>) {
        let config = outbox.config;
        let mut later =
            (1..=config.nodes.len() as u64).map(|ahead| Term(self.term(group).0 + ahead));
        let Some(term) = later.find(|term| config.owner(group, *term) == config.me) else {
            return;
        };
        self.enter(group, term, outbox);
        self.leading.insert(group, Leading::candidate(config, group, term));
        outbox.replicate(group, term, Replicate::Campaign);
    }

    fn retry(&mut self, outbox: &mut Outbox<'_, '_>) {
        self.reader.poll(outbox.config.mutants);
        outbox.requests.extend(self.unanswered());
        for (group, leading) in &self.leading {
            for message in leading.replication.unanswered() {
                outbox.replicate(*group, self.term(*group), message);
            }
        }
    }

    /// Its requests to leaders that have no answer.
    fn unanswered(&self) -> impl Iterator<Item = Message> {
        let writes = self.writes.values().map(|(shard, write)| Message::Put(*shard, *write));
        let reads = self.reader.asking().map(|id| Purpose::Client(self.incarnation, id));
        writes
            .chain(reads.map(|purpose| Message::Ask(purpose, 0)))
            .chain(self.leading.values().filter_map(Leading::unanswered))
            .chain(self.asked.values().cloned())
    }

    /// Goes on until the node has nothing more to do by itself.
    fn finish(&mut self, outbox: &mut Outbox<'_, '_>) {
        let config = outbox.config;
        loop {
            while let Some((id, response)) = self.reader.next_answer(config.mutants) {
                outbox.out.reply(id, response);
            }
            for shard in (1..config.groups.len()).map(Group) {
                match self.reader.need(shard) {
                    None => drop(self.asked.remove(&shard)),
                    Some(need) if self.asked.get(&shard) == Some(&need) => {}
                    Some(need) => {
                        self.asked.insert(shard, need.clone());
                        outbox.request(need);
                    }
                }
            }
            for request in std::mem::take(&mut outbox.requests) {
                let group = addressee(&request);
                outbox.send(config.owner(group, self.term(group)), request);
            }
            let Some(message) = outbox.own.pop_front() else { return };
            self.on_message(config.me, message, outbox);
        }
    }

    /// Has those timers run that the node needs now. One that runs already keeps its time.
    fn set_timers(&mut self, outbox: &mut Outbox<'_, '_>) {
        let mut needed = SortedSet::new();
        for request in self.unanswered() {
            let group = addressee(&request);
            // A leader that is followed may have nothing to say.
            if !self.leading.contains_key(&group) && !matches!(request, Message::Follow(..)) {
                needed.insert(Timer::Elect(group));
            }
            needed.insert(Timer::Retry);
        }
        let replicates = |leading: &Leading| leading.replication.unanswered().next().is_some();
        if self.open_requests() > 0 || self.leading.values().any(replicates) {
            needed.insert(Timer::Retry);
        }
        self.armed.difference(&needed).for_each(|timer| outbox.out.disarm(*timer));
        for timer in needed.difference(&self.armed) {
            let after = match timer {
                Timer::Retry => &outbox.config.reply_timeout,
                Timer::Elect(group) => &outbox.config.groups[group.0].election_timeout,
            };
            outbox.out.arm(*timer, after.clone());
        }
        self.armed = needed;
    }

    /// Stops a timer. If the node still needs it, it starts again at the end of the step.
    fn disarm(&mut self, timer: Timer, outbox: &mut Outbox<'_, '_>) {
        if self.armed.remove(&timer) {
            outbox.out.disarm(timer);
        }
    }
}

impl Protocol for Node {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Disk;
    type Request = Request;
    type Response = Response;

    fn fold(disk: &mut Disk, _: u64, record: Record) {
        match record {
            Record::Started => disk.starts += 1,
            Record::Group(group, voter) => drop(disk.groups.insert(group, voter)),
        }
    }

    fn recover(config: &Config, mut disk: Disk, out: &mut Out<'_, Self>) -> Self {
        out.persist(Record::Started);
        let groups = (0..config.groups.len()).map(Group);
        let (mut voters, mut leading) = (Vec::new(), SortedMap::new());
        for group in groups.clone() {
            let first_reserve = Entry(Revision::EMPTY.plus(config.reserve), None);
            let log = Vec::from_iter((group == Group::ROOT).then_some(first_reserve));
            // After a crash it does not know what it did in term 0.
            if disk.starts == 0 && config.owner(group, Term::default()) == config.me {
                leading.insert(group, Leading::founder(config, group, log.clone()));
            }
            voters.push(disk.groups.remove(&group).unwrap_or(Voter { log, ..Voter::default() }));
        }
        Node {
            incarnation: disk.starts,
            voters,
            leading,
            writes: SortedMap::new(),
            reader: Reader::new(groups.skip(1)),
            asked: SortedMap::new(),
            armed: SortedSet::new(),
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let outbox = &mut Outbox { config, out, own: VecDeque::new(), requests: Vec::new() };
        match input {
            Input::Ask { id, request } => self.on_request(id, request, outbox),
            Input::Deliver { from, message } => self.on_message(from, message, outbox),
            Input::Fire(timer) => {
                self.armed.remove(&timer);
                match timer {
                    Timer::Retry => self.retry(outbox),
                    Timer::Elect(group) => self.campaign(group, outbox),
                }
            }
            Input::Synced { .. } | Input::Lost { .. } => return,
        }
        self.finish(outbox);
        self.set_timers(outbox);
    }

    fn view(&self) -> String {
        let part = |(group, is_open)| match self.revision(group).filter(|_| is_open) {
            Some(revision) if group == Group::ROOT => format!("sequencer at {revision:?}"),
            Some(revision) => format!("leader of {group:?} at {revision:?}"),
            None => format!("candidate for {group:?}"),
        };
        let parts: Vec<String> = self.leads().map(part).collect();
        if parts.is_empty() { "follower".to_owned() } else { parts.join(", ") }
    }
}

/// The group whose leader takes a message, if a leader does.
fn addressee(message: &Message) -> Group {
    match *message {
        Message::Ask(..) | Message::Grant(Purpose::Client(..), _) => Group::ROOT,
        Message::Group(group, ..)
        | Message::Grant(Purpose::Batch(group, _), _)
        | Message::Put(group, _)
        | Message::Written(group, _)
        | Message::Settle(group, ..)
        | Message::Follow(group, _)
        | Message::Settled(group, ..) => group,
    }
}
