//! A node with its judge. The judge gets what goes into the node and what comes out of it, and never sees its state.

use quorate_core::{Effect, Input, Out, Protocol};
use quorate_protocols::system::resilience::{Config, Message, Outcome, Request, Resilience, Timer};

use super::judge::{Account, Act, Cause};

/// A node that acts exactly as the protocol does.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Watched {
    pub(super) node: Resilience,
    pub(super) account: Account,
    /// The first claim that it has broken, and how.
    pub(super) broken: Option<(String, String)>,
}

/// Passes an effect on, and returns it if the judge needs it.
fn pass_on(effect: Effect<Resilience>, out: &mut Out<'_, Watched>) -> Option<Act> {
    match effect {
        Effect::Send { to, message, .. } => {
            out.send(to, message);
            let Message::Call(call, _) = message else { return None };
            Some(Act::Sends(call, to))
        }
        Effect::Reply { id, response } => {
            out.reply(id, response);
            Some(Act::Answers(response))
        }
        Effect::Arm { timer, after } => {
            out.arm(timer, after.clone());
            Some(Act::Arms(timer, after.start))
        }
        Effect::Disarm(timer) => {
            out.disarm(timer);
            None
        }
        // The protocol has no records.
        Effect::Persist(()) | Effect::Release { .. } => None,
    }
}

impl Protocol for Watched {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    type Request = Request;
    type Response = Outcome;

    fn fold(_: &mut (), _: u64, _: ()) {}

    fn recover(config: &Config, _: (), out: &mut Out<'_, Self>) -> Self {
        let node = out.nest(
            |effect, out| _ = pass_on(effect, out),
            |out| Resilience::recover(config, (), out),
        );
        Watched { node, account: Account::default(), broken: None }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let (cause, input) = match input {
            Input::Ask { id, request } => (Cause::Request, Input::Ask { id, request }),
            Input::Deliver { from, message } => {
                (Cause::Message(message), Input::Deliver { from, message })
            }
            Input::Fire(timer) => (Cause::Timer(timer), Input::Fire(timer)),
            Input::Synced { .. } | Input::Lost { .. } => return,
        };
        let mut acts = Vec::new();
        out.nest(
            |effect, out| acts.extend(pass_on(effect, out)),
            |out| self.node.step(config, input, out),
        );
        if let Err(broken) = self.account.follow(config, cause, &acts) {
            self.broken.get_or_insert((broken.claim, broken.what));
        }
    }

    fn view(&self) -> String {
        self.node.view()
    }
}
