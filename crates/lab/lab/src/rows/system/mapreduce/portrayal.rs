//! The steps of MapReduce in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::mapreduce::{
    Job, MapReduce, Master, Message, Reducing, Status, Task, Timer, Worker,
};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, named};

use crate::portrayal::{Moved, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<MapReduce> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<MapReduce> {
    Describe {
        message: |message| {
            let label = (printed::<MapReduce>().message)(message);
            match message {
                Message::Ping | Message::Pong => label.routine(),
                Message::Run(task, _) => format!("Run({task:?})").into(),
                _ => label,
            }
        },
        request: |()| "count the words".into(),
        response: |()| "the job has ended".into(),
        ..printed()
    }
}

fn draw(node: &MapReduce) -> Vec<Fact> {
    match node {
        MapReduce::Master(master) => {
            let tasks = master.tasks.iter().map(|(task, status)| Entry {
                text: format!("{task:?}"),
                group: u64::from(matches!(task, Task::Reduce(_))),
                is_firm: matches!(status, Status::Done(_)),
            });
            let dead = master.dead.iter().copied().collect();
            vec![
                Fact::role("master"),
                Fact::newest("tasks", 1, tasks.collect()),
                Fact::Nodes { name: "taken for dead", nodes: dead, needed: 0 },
            ]
        }
        MapReduce::FileSystem(files) => {
            let files = files.values().map(|counts| Fact::value("file", format!("{counts:?}")));
            [Fact::role("file system")].into_iter().chain(files).collect()
        }
        MapReduce::Worker(worker) => vec![
            Fact::role("worker"),
            Fact::value("runs", listed(worker.mapping.iter().chain(worker.reducing.keys()))),
            Fact::value("has the output of", listed(worker.output.keys())),
        ],
    }
}

fn tell(moved: &Moved<'_, MapReduce>) -> Option<String> {
    let me = moved.node;
    match (moved.before, moved.after, moved.input) {
        (MapReduce::Master(before), MapReduce::Master(after), _) => {
            told_master(moved, before, after)
        }
        (MapReduce::Worker(before), MapReduce::Worker(after), Input::Deliver { from, message }) => {
            Some(told_worker(me, (before, after), *from, message))
        }
        (_, _, Input::Fire(Timer::Work(task @ Task::Map(_)))) => {
            Some(format!("{me} has run {task:?}. It keeps the output, and tells the master."))
        }
        (_, _, Input::Fire(Timer::Work(task))) if moved.before != moved.after => {
            Some(format!("{me} has run {task:?}, and sends the output to the file system."))
        }
        (_, _, Input::Deliver { message: Message::Rename(task, counts), .. }) => {
            Some(format!("{me} makes {counts:?} the file of {task:?}."))
        }
        _ => None,
    }
}

fn told_master(moved: &Moved<'_, MapReduce>, before: &Master, after: &Master) -> Option<String> {
    let me = moved.node;
    let newly_dead: Vec<NodeId> = after.dead.difference(&before.dead).copied().collect();
    let mut sentence = match moved.input {
        Input::Ask { .. } => format!("A client asks {me} for the job."),
        Input::Fire(_) if newly_dead.is_empty() => format!("{me} pings the workers."),
        Input::Fire(_) => format!("{me} takes {} for dead.", named(&newly_dead)),
        Input::Deliver { .. } if before.job != after.job && after.job == Job::Ended => {
            format!("All reduce tasks are finished, and {me} ends the job.")
        }
        Input::Deliver { from, message: Message::Finished(task) }
            if before.tasks != after.tasks =>
        {
            format!("{me} notes that {from} has finished {task:?}.")
        }
        Input::Deliver { from, message: Message::Missing(task) } => {
            format!("{me} hears that {from} has lost the output of {task:?}.")
        }
        Input::Deliver { from, .. } => format!("{me} hears that {from} is alive, and nothing new."),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    for (task, worker) in after.running().filter(|run| !before.running().any(|old| old == *run)) {
        let is_backup = after.running().any(|(it, other)| it == task && other != worker);
        let how = if is_backup { " as a backup" } else { "" };
        sentence += &format!(" It gives {task:?} to {worker}{how}.");
    }
    Some(sentence)
}

fn told_worker(
    me: NodeId,
    (before, after): (&Worker, &Worker),
    from: NodeId,
    message: &Message,
) -> String {
    let has_all = |task| matches!(after.reducing.get(task), Some(Reducing::Running(_)));
    match message {
        Message::Ping => format!("{me} answers the ping."),
        Message::Fetch(map, reduce) if before.output.contains_key(map) => {
            format!("{me} sends {from} what {map:?} has for {reduce:?}.")
        }
        Message::Fetch(map, _) => format!("{me} has lost the output of {map:?} in a crash."),
        Message::Run(task, _) if before == after => format!("{me} is reminded of {task:?}."),
        _ if before == after => format!("{me} does not need this answer of {from} any more."),
        Message::Run(task, _) | Message::Region(_, task, _) if has_all(task) => {
            format!("{me} has a region of each map task, and runs {task:?}.")
        }
        Message::Run(task @ Task::Map(_), _) => format!("{me} begins {task:?}."),
        Message::Run(task, _) => format!("{me} fetches the regions for {task:?}."),
        Message::Region(map, reduce, _) => {
            format!("{me} has the region of {map:?} for {reduce:?}.")
        }
        _ => format!("The file is there, so {me} reports its reduce task as finished."),
    }
}
