//! Rate limiters in plain sentences, and their nodes as they are drawn: the limiter and the gateways.

use quorate_core::Input;
use quorate_protocols::system::rate_limiters::{Message, RateLimiter, Timer};
use quorate_sim::Describe;
use quorate_trace::{Fact, Label};

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<RateLimiter> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<RateLimiter> {
    Describe {
        timer: |timer| match timer {
            Timer::Tick => Label::new("Tick").routine(),
            Timer::Retry => Label::new("Retry"),
        },
        request: |number| format!("request {number}").into(),
        ..printed()
    }
}

fn draw(node: &RateLimiter) -> Vec<Fact> {
    let (role, own) = match node.now() {
        Some(_) => ("limiter", Fact::value("permits given", node.given())),
        None => ("gateway", Fact::value("permits left", node.permits())),
    };
    vec![Fact::role(role), own, Fact::value("waiting", node.waiting())]
}

fn tell(moved: &Moved<'_, RateLimiter>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let given = after.given() - before.given();
    Some(match (moved.input, after.now()) {
        (Input::Ask { request, .. }, Some(now)) if given > 0 => {
            format!("{me} admits request {request} at tick {now}.")
        }
        (Input::Ask { request, .. }, None) if given > 0 => {
            format!("{me} has a permit left, and admits request {request} without a message.")
        }
        (Input::Ask { request, .. }, Some(now)) if after.waiting() == before.waiting() => {
            format!("{me} refuses request {request} at tick {now}.")
        }
        (Input::Ask { request, .. }, Some(_)) => format!("Request {request} waits in the bucket."),
        (Input::Ask { request, .. }, None) => {
            format!("{me} has no permit, so request {request} waits for a grant.")
        }
        (Input::Fire(Timer::Tick), Some(now)) if given > 0 => {
            format!("At tick {now} the next request leaves the bucket.")
        }
        (Input::Fire(Timer::Retry), _) => format!("{me} has no grant, and asks again."),
        (Input::Deliver { from, message: Message::Take(_) }, _) => {
            format!("{from} asks for a batch of permits, and {me} grants {given}.")
        }
        (Input::Deliver { .. }, _) if before == after => {
            format!("{me} ignores a grant that it no longer waits for.")
        }
        (Input::Deliver { .. }, _) if given == 0 => {
            format!("{me} gets no permit, and refuses the requests that wait.")
        }
        (Input::Deliver { .. }, _) => {
            format!("{me} uses {given} of its new permits, and keeps {}.", after.permits())
        }
        _ => return None,
    })
}
