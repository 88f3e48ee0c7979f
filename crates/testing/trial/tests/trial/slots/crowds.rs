//! A hidden worker may time out only after a read that began after its command. Its shard is scripted, and makes no offers.

use std::future::{pending, poll_fn, ready};
use std::mem::take;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{Mutants, UnixMillis};
use quorate_duties::BoxFuture;
use quorate_redis::blocking::{Block, Status};
use quorate_redis::collection::{Collection, End};
use quorate_redis::command::Kind;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::waiting::{BlockedClient, MUTANTS, WaitHost, Waiting};
use quorate_redis_transaction::Unavailable;

/// Shorter sleeps end immediately, and the others never.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct ScriptedHost {
    mutants: Mutants,
    tasks: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
    /// The reply to the oldest open check.
    reply: Arc<Mutex<Option<Reply>>>,
}

impl ScriptedHost {
    fn run_tasks(&self, reply: Option<Reply>) {
        *self.reply.lock().unwrap() = reply;
        let mut tasks = take(&mut *self.tasks.lock().unwrap());
        tasks.retain_mut(|task| !is_ready(task));
        self.tasks.lock().unwrap().extend(tasks);
    }
}

impl WaitHost for ScriptedHost {
    fn ask(&self, _: Slot, command: Command) -> BoxFuture<'_, Result<Reply, Unavailable>> {
        match command.as_block() {
            Some(Block::Proxy(_)) => {
                Box::pin(ready(Ok(Status { ticket: 1, offer: None }.to_reply())))
            }
            Some(_) => Box::pin(pending()),
            None => self.transact(command.clone()),
        }
    }

    fn transact(&self, _: Command) -> BoxFuture<'_, Result<Reply, Unavailable>> {
        Box::pin(poll_fn(move |_| {
            self.reply.lock().unwrap().take().map(Ok).map_or(Poll::Pending, Poll::Ready)
        }))
    }

    fn shard_of(&self, _: Slot) -> Option<SlotRange> {
        Some(SlotRange::ALL)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration < TIMEOUT { Box::pin(ready(())) } else { Box::pin(pending()) }
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.lock().unwrap().push(task);
    }

    fn random(&self) -> u64 {
        0
    }

    fn now(&self) -> UnixMillis {
        UnixMillis(0)
    }

    fn mutants(&self) -> Mutants {
        self.mutants
    }
}

fn is_ready<T>(future: &mut BoxFuture<'_, T>) -> bool {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// A check finds nothing. While its reply is in flight, an element is pushed and another worker blocks.
fn late_worker_may_time_out(mutants: Mutants) -> bool {
    let host = ScriptedHost { mutants, ..ScriptedHost::default() };
    let waiting = Waiting::new(Box::new(host.clone()));
    let keys = vec!["jobs".into()];
    let pop =
        Command::Collection(Collection::Pop { kind: Kind::List, keys, from: End::First, count: 1 });
    let block = || {
        let client = BlockedClient::new(&waiting, &pop, Some(TIMEOUT));
        assert!(!is_ready(&mut client.wait(&pop, &|| ())));
        client
    };
    let _crowd: Vec<_> = (0..8).map(|_| block()).collect();
    host.run_tasks(None);
    let early = block();
    assert!(early.is_unchecked());
    host.run_tasks(None);
    let late = block();
    host.run_tasks(Some(Reply::Integer(0)));
    assert!(early.may_time_out());
    host.run_tasks(Some(Reply::Integer(1)));
    // Otherwise the next check has it make its own attempt.
    assert!(late.may_time_out() || is_ready(&mut late.wait(&pop, &|| ())));
    late.may_time_out()
}

#[test]
fn a_hidden_worker_does_not_time_out_beside_an_element() {
    assert!(!late_worker_may_time_out(Mutants::NONE));
    for name in MUTANTS {
        assert!(late_worker_may_time_out(Mutants::only(name)), "{name} is not caught");
    }
}
