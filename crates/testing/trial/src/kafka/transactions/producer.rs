//! Transactional producers together with the API's handlers. They die at any point, and their old connections deliver late.

use quorate_core::NodeId;
use quorate_kafka_catalog::TopicDirectory;
use quorate_node::kafka::groups::transactions::{
    End, Ending, Enlist, Init, Participant, Producer, Stage, Ticket, Verdict,
};
use quorate_node::kafka::groups::{
    Command, Commit, Fetch, Membership, Offset, Partition, Refusal, Reply, Request, shard_of,
};
use quorate_node::kafka::transactions::Delivery;
use quorate_node::kafka::{KafkaRequest, KafkaResponse, log};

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
        let mut goes_on = client.init().await.is_some();
        while goes_on && !(world.is_healed() && has_committed) {
            let was_healed = world.is_healed();
            let outcome = client.transact().await;
            has_committed = was_healed && outcome.is_some();
            goes_on = outcome == Some(true) && style != Style::Vanishing && !is_second;
        }
    }
    world.state().stopped += 1;
}

/// What each process does for the transactions of its leaders.
pub(super) async fn finish(world: World, node: NodeId) {
    loop {
        world.pause(400).await;
        let answer =
            world.ask(Target::Node(node), KafkaRequest::Unfinished { with_doubts: true }).await;
        let Some(KafkaResponse::Unfinished(unfinished)) = answer else { continue };
        for ending in unfinished.endings {
            world.state().ledger.count("Kafka transactions finished by a coordinator's node");
            world.spawn(complete(world.clone(), ending));
        }
        for (ticket, participant) in unfinished.doubts {
            world.spawn(inquire(world.clone(), ticket, participant));
        }
    }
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
    async fn init(&mut self) -> Option<()> {
        // Far above the ids of the other producers in a run, and never the same twice.
        let spare_id = (1 << 32) + self.world.state().ledger.begin() as i64;
        loop {
            match self
                .insist(Command::Init(Init { timeout_ms: TIMEOUT_MS, expected: None, spare_id }))
                .await?
                .0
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
        let (participant, group, event_loop) = world.partition(place);
        if self.style == Style::Old {
            self.enlist(&participant).await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let (leader, request) = (
                Target::Leader(event_loop, group),
                log::Request::Tickets(vec![(group, self.producer)]),
            );
            let known =
                match world.ask(leader, KafkaRequest::Partition { request, at: world.now() }).await
                {
                    Some(KafkaResponse::Partition(Ok(log::Reply::Tickets(tickets)))) => tickets[0],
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
            let request = KafkaRequest::Partition {
                request: log::Request::Partition(group, command),
                at: world.now(),
            };
            match send(&world, leader, request, true).await {
                Some(KafkaResponse::Partition(Ok(log::Reply::Appended {
                    base_offset, ..
                }))) => {
                    world.state().ledger.written(place, base_offset, id);
                    self.sequences[place] += 1;
                    return Some(());
                }
                Some(KafkaResponse::Partition(Ok(log::Reply::Refused(why))))
                    if why != log::Refusal::StaleTicket =>
                {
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
        let ((participant, group, event_loop), of_group) =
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
            let request = KafkaRequest::Partition {
                request: log::Request::Partition(group, command),
                at: world.now(),
            };
            let appended = world.ask(Target::Leader(event_loop, group), request).await;
            let is_appended =
                matches!(appended, Some(KafkaResponse::Partition(Ok(log::Reply::Appended { .. }))));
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
            if let Some(KafkaResponse::Coordinator(Ok(Reply::Done(())))) =
                send(&self.world, target, request, true).await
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
            match send(&self.world, target, request, may_come_late).await {
                Some(KafkaResponse::Coordinator(Ok(Reply::Refused(
                    Refusal::CONCURRENT_TRANSACTIONS,
                )))) => {}
                Some(KafkaResponse::Coordinator(Ok(Reply::Refused(_)))) => {
                    self.world.state().ledger.count("Kafka transactions fenced");
                    return None;
                }
                Some(KafkaResponse::Coordinator(Ok(reply))) => return Some((reply, is_certain)),
                _ => is_certain = false,
            }
            self.world.pause(RETRY_MS_MAX).await;
        }
    }
}

/// Delivers a verdict to all participants, and then completes its transaction.
async fn complete(world: World, Ending { id, verdict, participants, .. }: Ending) {
    let mut is_done = true;
    for participant in &participants {
        is_done &= deliver(&world, verdict, participant).await;
    }
    if is_done {
        let (target, request) =
            to_coordinator(&world, Request::new(id, Command::Complete(verdict.ticket)));
        send(&world, target, request, true).await;
    }
}

async fn inquire(world: World, ticket: Ticket, participant: Participant) {
    let inquiry = Request::for_shard(ticket.coordinator, Command::Inquire(ticket));
    if let Some(Reply::Verdict(verdict)) = ask(&world, inquiry).await {
        deliver(&world, verdict, &participant).await;
    }
}

async fn deliver(world: &World, verdict: Verdict, participant: &Participant) -> bool {
    let at = world.now();
    let delivery = Delivery::of(verdict, participant, &world.state().directory, at);
    let Delivery::Ask(event_loop, request) = delivery else {
        return delivery == Delivery::Needless;
    };
    let is_settled = send(world, Target::Any(event_loop), *request, true)
        .await
        .is_some_and(|it| it.is_settled());
    if is_settled {
        world.state().ledger.settled(participant, verdict.ticket);
    }
    is_settled
}

/// Sends a request. A copy may follow much later.
async fn send(
    world: &World,
    target: Target,
    request: KafkaRequest,
    may_come_late: bool,
) -> Option<KafkaResponse> {
    if may_come_late && world.misbehaves(6) {
        let (later, mut copy) = (world.clone(), request.clone());
        world.spawn(async move {
            later.pause(LATE_MS_MAX).await;
            if let KafkaRequest::Partition { at, .. } = &mut copy {
                *at = later.now();
            }
            later.ask(target, copy).await;
        });
    }
    world.ask(target, request).await
}

async fn ask(world: &World, request: Request) -> Option<Reply> {
    let (target, request) = to_coordinator(world, request);
    let KafkaResponse::Coordinator(reply) = world.ask(target, request).await? else { return None };
    reply.ok()
}

fn to_coordinator(world: &World, request: Request) -> (Target, KafkaRequest) {
    let directory = &world.state().directory;
    let event_loop = directory.event_loop_of(&directory.coordinators()[request.shard as usize]);
    (Target::Any(event_loop), KafkaRequest::Coordinator(request))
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
