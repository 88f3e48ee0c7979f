//! Raft as it is, with a recorder that sees each of its inputs and effects.

use std::cell::RefCell;
use std::rc::Rc;

use quorate_core::{Effect, Gate, Input, Out, Protocol};
use quorate_flawed::raft::{self, Durable, Message, Raft, Record, Request, Response, Timer};

use crate::recorder::Recorder;

pub(crate) struct Observed(pub(crate) Raft);

#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) raft: raft::Config,
    pub(crate) recorder: Rc<RefCell<Recorder>>,
}

/// What one step has written, with the numbers of the records, and what it has sent without waiting for that.
#[derive(Default)]
pub(crate) struct Done {
    pub(crate) records: Vec<(u64, Record)>,
    pub(crate) early: Vec<(quorate_core::NodeId, Message)>,
}

impl Protocol for Observed {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    /// The records are folded at the start, when it is known which of them a wipe has taken.
    type Durable = Vec<(u64, Record)>;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Self::Durable, number: u64, record: Record) {
        durable.push((number, record));
    }

    fn recover(config: &Config, records: Self::Durable, out: &mut Out<'_, Self>) -> Self {
        let (me, last) = (config.raft.me, out.persisted());
        let wiped = config.recorder.borrow_mut().wiped_up_to(me, last);
        let mut durable = Durable { memory_lost: wiped.is_some(), ..Durable::default() };
        for (number, record) in records.into_iter().filter(|(number, _)| Some(*number) > wiped) {
            Raft::fold(&mut durable, number, record);
        }
        let (is_wiped, vote) = (durable.memory_lost, durable.vote);
        let (raft, _) = observe(out, |out| Raft::recover(&config.raft, durable, out));
        config.recorder.borrow_mut().booted(me, last, is_wiped, vote, &raft);
        Observed(raft)
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let (me, mut recorder) = (config.raft.me, config.recorder.borrow_mut());
        let input = match input {
            Input::Deliver { from, message } => {
                // A message that has waited for the disk is seen here, when it has certainly left.
                recorder.sent(from, me, &message);
                Input::Deliver { from, message }
            }
            Input::Synced { upto } => {
                recorder.synced(me, upto);
                Input::Synced { upto }
            }
            Input::Fire(timer) => Input::Fire(timer),
            Input::Ask { id, request } => Input::Ask { id, request },
            Input::Lost { peer } => Input::Lost { peer },
        };
        let ((), done) = observe(out, |out| self.0.step(&config.raft, input, out));
        recorder.stepped(me, done, &self.0);
    }

    fn view(&self) -> String {
        self.0.view()
    }
}

/// Passes all effects on unchanged.
fn observe<T>(out: &mut Out<'_, Observed>, run: impl FnOnce(&mut Out<'_, Raft>) -> T) -> (T, Done) {
    let mut done = Done::default();
    let lift = |effect, out: &mut Out<'_, Observed>| match effect {
        Effect::<Raft>::Persist(record) => done.records.push((out.persist(record.clone()), record)),
        Effect::Send { to, message, gate: Gate::Durable } => out.send(to, message),
        Effect::Send { to, message, gate: Gate::Early } => {
            done.early.push((to, message.clone()));
            out.send_early(to, message);
        }
        Effect::Reply { id, response } => out.reply(id, response),
        Effect::Arm { timer, after } => out.arm(timer, after),
        Effect::Disarm(timer) => out.disarm(timer),
        Effect::Release { before } => out.release(before),
    };
    (out.nest(lift, run), done)
}
