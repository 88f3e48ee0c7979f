//! Transactional producers together with the API's handlers. They die at any point, and their old connections deliver late.

use quorate_core::UnixMillis;
use quorate_duties::Call;
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::groups::transactions::{
    End, Ending, Enlist, Init, Participant, Producer, Stage, Ticket,
};
use quorate_kafka_keyspace::groups::{
    Command, Commit, Fetch, Membership, Offset, Partition, Refusal, Reply, Request, shard_of,
};
use quorate_kafka_keyspace::{AskCoordinator, AskPartitions, log};

use super::world::{Target, World};

const TIMEOUT_MS: u32 = 2_500;
/// How late an old connection delivers.
const LATE_MS_MAX: u64 = 600;
const RETRY_MS_MAX: u64 = 60;
/// How often a batch is sent before its producer gives up.
const ATTEMPTS_MAX: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// As in KIP-890: each transaction has an epoch of its own.
    New,
    /// The epoch stays, so its EndTxn must not come late.
    Old,
    /// Each transaction has a new id. So only the coordinator ends those that are left behind.
    Vanishing,
}

struct Client {
    world: World,
    style: Style,
    id: String,
    producer: Producer,
    /// The next one in each partition.
    sequences: [i32; 2],
}

/// Runs transactions until one has committed after healing. A second producer of an id only fences the first now and then.
pub(super) async fn run(world: World, style: Style, is_second: bool) {
    let (mut has_committed, mut round) = (false, 0);
    while !(world.is_healed() && (has_committed || is_second)) {
        round += 1;
        let name = if style == Style::Vanishing {
            format!("{style:?}-{round}")
        } else {
            format!("{style:?}")
        };
        let (id, producer) =
            (name_in(round % 2 * u32::from(style == Style::Vanishing), &name), Producer::default());
        let mut client = Client { world: world.clone(), style, id, producer, sequences: [0; 2] };
        world.pause(if is_second { 4_000 } else { 100 }).await;
        let mut goes_on = client.init(TIMEOUT_MS).await.is_some();
        while goes_on && !(world.is_healed() && has_committed) {
            let was_healed = world.is_healed();
            let outcome = client.transact().await;
            has_committed = was_healed && outcome.is_some();
            goes_on = outcome == Some(true) && style != Style::Vanishing && !is_second;
        }
    }
    world.state().stopped += 1;
}

/// Begins a transaction with a record in each partition. Returns its name, and the request to coordinator 0 that commits it.
pub(super) async fn prepare(world: &World, timeout_ms: u32) -> Option<(usize, Request)> {
    let (id, producer) = (name_in(0, "prepared"), Producer::default());
    let mut client =
        Client { world: world.clone(), style: Style::New, id, producer, sequences: [0; 2] };
    client.init(timeout_ms).await?;
    let name = world.state().ledger.begin();
    client.produce(name, 0).await?;
    client.produce(name, 1).await?;
    let end = End { producer: client.producer, commits: true, raises_epoch: true, spare_id: None };
    Some((name, Request::new(&client.id, Command::End(end))))
}

/// Reads the group's stable offsets again and again. None may be from before a transaction that was known to have committed.
pub(super) async fn read_offsets(world: World) {
    loop {
        world.pause(100).await;
        let (before, was_quiet) = {
            let state = world.state();
            (state.ledger.committed_offsets(), state.is_quiet)
        };
        let answer = ask(&world, Request::new(group(), Command::Fetch(Fetch::default()))).await;
        let Some(Reply::Offsets(read)) = answer else { continue };
        let mut state = world.state();
        state.has_read_quiet |= was_quiet && read.unstable.is_empty();
        let ledger = &mut state.ledger;
        for offset in &read.offsets {
            let checked = ledger.ended(offset.offset as usize, true);
            ledger.note(checked);
        }
        for (index, least) in before {
            let offset = read
                .offsets
                .iter()
                .find(|it| it.partition.index == index)
                .map_or(-1, |it| it.offset);
            if read.unstable.iter().any(|it| it.index == index) {
                ledger.count("unstable offsets");
            } else if offset < least as i64 {
                ledger.note(Err(format!("a transaction is torn: the stable offset is {offset}, after {least} has committed")));
            }
        }
    }
}

impl Client {
    async fn init(&mut self, timeout_ms: u32) -> Option<()> {
        // Far above the ids of the other producers in a run, and never the same twice.
        let spare_id = (1 << 32) + self.world.state().ledger.begin() as i64;
        loop {
            match self.insist(Command::Init(Init { timeout_ms, expected: None, spare_id })).await?.0
            {
                Reply::Ending(ending) => complete(self.world.clone(), ending).await,
                Reply::Producer(producer) => {
                    self.world.state().ledger.initialized(&self.id, producer);
                    self.producer = producer;
                    return Some(());
                }
                other => panic!("InitProducerId gets {other:?}"),
            }
            self.world.pause(RETRY_MS_MAX).await;
        }
    }

    /// None if the producer has failed or died. Otherwise whether it may begin another transaction.
    async fn transact(&mut self) -> Option<bool> {
        let (world, name) = (self.world.clone(), self.world.state().ledger.begin());
        for _ in 0..=world.below(3) {
            self.produce(name, world.below(2) as usize).await?;
            world.pause(30).await;
        }
        if self.style != Style::Vanishing {
            self.stage(name).await?;
        }
        let has_straggler = world.misbehaves(8);
        if has_straggler {
            self.straggle(name).await?;
        }
        (!world.misbehaves(if self.style == Style::Vanishing { 4 } else { 30 })).then_some(())?;
        let is_certain = self.end(name, !has_straggler && !world.misbehaves(4)).await?;
        // An older client gets a new epoch when it does not know what has become of a request.
        Some(self.style != Style::Old || (is_certain && !has_straggler))
    }

    async fn produce(&mut self, name: usize, place: usize) -> Option<()> {
        let world = self.world.clone();
        let (batch, id) = world.state().ledger.batch(name, self.producer, self.sequences[place]);
        let (participant, group) = world.partition(place);
        if self.style == Style::Old {
            self.enlist(&participant).await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let (leader, request) =
                (Target::Leader(group), log::Request::Tickets(vec![(group, self.producer)]));
            let known = match world.ask(leader, AskPartitions { request, at: world.now() }).await {
                Some(Ok(log::Reply::Tickets(tickets))) => tickets[0],
                _ => None,
            };
            let ticket = match known {
                Some(ticket) => ticket,
                None => self.enlist(&participant).await?,
            };
            let command = log::Command::AppendInTransaction {
                batch: batch.clone(),
                ticket,
                begins_at_zero: false,
            };
            let request = log::Request::Partition(group, command);
            let call = move |at| AskPartitions { request: request.clone(), at };
            match send(&world, leader, call, true).await {
                Some(Ok(log::Reply::Appended { base_offset, .. })) => {
                    world.state().ledger.written(place, base_offset, id);
                    self.sequences[place] += 1;
                    return Some(());
                }
                Some(Ok(log::Reply::Refused(why))) if why != log::Refusal::StaleTicket => {
                    let is_lost = why == log::Refusal::OutOfOrderSequenceNumber;
                    world.state().ledger.note(if is_lost {
                        Err("a producer's next batch is refused".into())
                    } else {
                        Ok(())
                    });
                    return None;
                }
                _ => world.pause(2 * RETRY_MS_MAX).await,
            }
        }
        None
    }

    /// A batch and an offset have their tickets, and arrive some time later.
    async fn straggle(&mut self, name: usize) -> Option<()> {
        let (world, place) = (self.world.clone(), self.world.below(2) as usize);
        let ((participant, group), of_group) =
            (world.partition(place), Participant::of_group(&self::group()));
        self.enlist(&of_group).await?;
        let ticket = self.enlist(&participant).await?;
        let (batch, _) = world.state().ledger.batch(name, self.producer, self.sequences[place]);
        let stage = self.staging(name, ticket);
        self.world.spawn(async move {
            world.pause(LATE_MS_MAX / 2).await;
            let was_settled =
                [&participant, &of_group].map(|it| world.state().ledger.is_settled(it, ticket));
            let command =
                log::Command::AppendInTransaction { batch, ticket, begins_at_zero: false };
            let request =
                AskPartitions { request: log::Request::Partition(group, command), at: world.now() };
            let appended = world.ask(Target::Leader(group), request).await;
            let is_appended = matches!(appended, Some(Ok(log::Reply::Appended { .. })));
            let is_staged = ask(&world, stage).await == Some(Reply::Done(()));
            let ledger = &mut world.state().ledger;
            if was_settled[0] {
                ledger.count("Kafka batches that came after their marker");
            }
            if (was_settled[0] && is_appended) || (was_settled[1] && is_staged) {
                ledger
                    .note(Err(format!("a participant takes data after the verdict of {ticket:?}")));
            }
        });
        Some(())
    }

    async fn stage(&mut self, name: usize) -> Option<()> {
        loop {
            let ticket = self.enlist(&Participant::of_group(&group())).await?;
            let (target, request) = to_coordinator(&self.world, self.staging(name, ticket));
            if let Some(Ok(Reply::Done(()))) =
                send(&self.world, target, move |_| request.clone(), true).await
            {
                self.world.state().ledger.staged(name, self.style as i32);
                return Some(());
            }
            self.world.pause(RETRY_MS_MAX).await;
        }
    }

    fn staging(&self, name: usize, ticket: Ticket) -> Request {
        let partition = Partition { topic: "input".into(), index: self.style as i32 };
        let offsets = vec![Offset { partition, offset: name as i64, ..Offset::default() }];
        let membership = Membership { generation: -1, ..Membership::default() };
        let commit = Commit { membership, offsets, ..Commit::default() };
        Request::new(group(), Command::Stage(Box::new(Stage { ticket, commit })))
    }

    async fn enlist(&self, participant: &Participant) -> Option<Ticket> {
        let enlist =
            Enlist { producer: self.producer, participants: vec![participant.clone()], time_ms: 0 };
        let (mut reply, _) = self.insist(Command::Enlist(enlist.clone())).await?;
        if self.style == Style::Old {
            (reply, _) = self.insist(Command::Verify(enlist)).await?;
        }
        let Reply::Ticket(ticket) = reply else { panic!("a participant gets {reply:?}") };
        // Asking is safe at any time.
        if self.world.misbehaves(8) {
            let (world, participant) = (self.world.clone(), participant.clone());
            self.world.spawn(async move {
                world.pause(LATE_MS_MAX).await;
                inquire(world, ticket, participant).await;
            });
        }
        Some(ticket)
    }

    /// Returns whether each attempt was answered.
    async fn end(&mut self, name: usize, commits: bool) -> Option<bool> {
        let (world, raises_epoch) = (self.world.clone(), self.style != Style::Old);
        let is_fenced = world.state().ledger.is_fenced(&self.id, self.producer);
        if commits {
            world.state().ledger.asks_to_commit(name);
        }
        let end = End { producer: self.producer, commits, raises_epoch, spare_id: None };
        let (reply, is_certain) = self.insist(Command::End(end)).await?;
        {
            let ledger = &mut world.state().ledger;
            let checked = if is_fenced {
                Err("a fenced producer ends a transaction".into())
            } else {
                ledger.ended(name, commits)
            };
            ledger.note(checked);
            ledger.count(if commits {
                "Kafka transactions committed"
            } else {
                "Kafka transactions aborted"
            });
        }
        self.producer = match reply {
            Reply::Producer(next) => next,
            // The node dies, or a participant does not answer in time.
            Reply::Ending(ending) if world.misbehaves(4) => ending.next,
            Reply::Ending(ending) => {
                let next = ending.next;
                complete(world, ending).await;
                next
            }
            other => panic!("EndTxn gets {other:?}"),
        };
        if raises_epoch {
            self.sequences = [0; 2];
        }
        Some(is_certain)
    }

    /// Asks until there is an answer. Returns it unless it is a refusal, and whether each attempt was answered.
    async fn insist(&self, command: Command) -> Option<(Reply, bool)> {
        let may_come_late = self.style != Style::Old && !matches!(command, Command::Init(_));
        let (request, mut is_certain) = (Request::new(&self.id, command), true);
        loop {
            let (target, request) = to_coordinator(&self.world, request.clone());
            match send(&self.world, target, move |_| request.clone(), may_come_late).await {
                Some(Ok(Reply::Refused(Refusal::CONCURRENT_TRANSACTIONS))) => {}
                Some(Ok(Reply::Refused(_))) => {
                    self.world.state().ledger.count("Kafka transactions fenced");
                    return None;
                }
                Some(Ok(reply)) => return Some((reply, is_certain)),
                _ => is_certain = false,
            }
            self.world.pause(RETRY_MS_MAX).await;
        }
    }
}

/// Finishes a transaction as the API does. Another node may repeat that much later.
async fn complete(world: World, ending: Ending) {
    if world.misbehaves(3) {
        let (later, ending) = (world.clone(), ending.clone());
        world.spawn(async move {
            later.pause(LATE_MS_MAX).await;
            finish(&later, ending).await;
        });
    }
    finish(&world, ending).await;
}

async fn finish(world: &World, ending: Ending) {
    let (ticket, participants) = (ending.verdict.ticket, ending.participants.clone());
    let is_settled =
        world.on_any_node(|node| async move { node.finish_transaction(&ending).await.is_ok() });
    if is_settled.await == Some(true) {
        participants.iter().for_each(|it| world.state().ledger.settled(it, ticket));
    }
}

async fn inquire(world: World, ticket: Ticket, of: Participant) {
    world.on_any_node(|node| async move { node.resolve_doubt(ticket, of).await }).await;
}

/// Sends the call that `make` gives for the present time. A copy may follow much later.
async fn send<C: Call>(
    world: &World,
    target: Target,
    make: impl Fn(UnixMillis) -> C + 'static,
    may_come_late: bool,
) -> Option<C::Reply> {
    let call = make(world.now());
    if may_come_late && world.misbehaves(6) {
        let later = world.clone();
        world.spawn(async move {
            later.pause(LATE_MS_MAX).await;
            later.ask(target, make(later.now())).await;
        });
    }
    world.ask(target, call).await
}

async fn ask(world: &World, request: Request) -> Option<Reply> {
    let (target, request) = to_coordinator(world, request);
    world.ask(target, request).await?.ok()
}

fn to_coordinator(world: &World, request: Request) -> (Target, AskCoordinator) {
    let directory = &world.state().directory;
    let group = directory.coordinators()[request.shard as usize].group();
    (Target::Any(group), AskCoordinator(request))
}

fn group() -> String {
    name_in(1, "offsets")
}

/// A name that belongs to a shard. Most runs have only two.
fn name_in(shard: u32, beginning: &str) -> String {
    (0..)
        .map(|it| format!("{beginning}/{it}"))
        .find(|it| shard_of(it) == shard)
        .expect("there are many")
}
