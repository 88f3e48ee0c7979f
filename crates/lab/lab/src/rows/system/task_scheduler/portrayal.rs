//! The steps of the task scheduler in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::task_scheduler::{Effect, Message, Status, TaskScheduler, Timer};
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal, first};

pub(super) const PORTRAYAL: Portrayal<TaskScheduler> = Portrayal::new(tell, draw);

fn draw(node: &TaskScheduler) -> Vec<Fact> {
    match node {
        TaskScheduler::Scheduler(scheduler) => {
            let tasks = scheduler.tasks.iter().map(|(task, status)| Entry {
                text: task.0.to_string(),
                group: 0,
                is_firm: *status == Status::Done,
            });
            vec![Fact::role("scheduler"), Fact::newest("tasks", 1, tasks.collect())]
        }
        TaskScheduler::Store(store) => {
            let effects = store.effects.iter().map(|Effect(task, token, _)| Entry {
                text: task.0.to_string(),
                group: token.0,
                is_firm: true,
            });
            vec![Fact::role("store"), Fact::newest("effects", 1, effects.collect())]
        }
        TaskScheduler::Worker(worker) => {
            let attempts = worker.attempts.iter();
            let attempts = attempts
                .map(|(task, (token, _))| Fact::value("attempt", format!("{task:?}, {token:?}")));
            [Fact::role("worker")].into_iter().chain(first(3, attempts)).collect()
        }
    }
}

fn tell(moved: &Moved<'_, TaskScheduler>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request, .. } => format!("{me} logs {request:?}, and leases it to a worker."),
        Input::Fire(Timer::Lease(task)) => {
            format!("The lease of {task:?} expires. {me} begins an attempt with the next token.")
        }
        Input::Fire(Timer::Work(task)) if moved.before != moved.after => {
            format!("{me} has run {task:?}, and sends the effect to the store.")
        }
        Input::Deliver { from, message } => told_message(moved, *from, *message),
        _ => return None,
    })
}

fn told_message(moved: &Moved<'_, TaskScheduler>, from: NodeId, message: Message) -> String {
    let (me, is_news) = (moved.node, moved.before != moved.after);
    let is_fenced = |task, token| matches!(moved.before, TaskScheduler::Store(store) if store.fences.get(&task) > Some(&token));
    match message {
        Message::Write(task, token) if is_news => {
            format!("{me} accepts the write of {from}: {task:?} takes effect under {token:?}.")
        }
        Message::Read(task, token) | Message::Write(task, token) if is_fenced(task, token) => {
            format!("{me} refuses {token:?} of {task:?}: it has seen a later one.")
        }
        Message::Read(task, token) => {
            format!(
                "{me} sees {token:?} of {task:?}, and tells {from} whether the effect is there."
            )
        }
        _ if !is_news => format!("{me} learns nothing new from this message of {from}."),
        Message::Run(task, token) => {
            format!("{me} gets {task:?} with {token:?}, and first asks the store about it.")
        }
        Message::Absent(task, _) => format!("{me} finds no effect, and runs {task:?}."),
        Message::Present(task, _) => {
            format!("{me} learns that {task:?} has taken effect, and reports it as done.")
        }
        Message::Fenced(task, _) => format!("{me} drops its attempt at {task:?}."),
        Message::Done(task) | Message::Write(task, _) => format!("{me} marks {task:?} as done."),
    }
}
