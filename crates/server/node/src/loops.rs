//! Handles the calls that [connect the event loops](quorate_duties::event_loops) of a process.

use quorate_core::{Out, RequestId};
use quorate_duties::Call;
use quorate_hosting::{CallTable, Hosts, Step};
use quorate_multiraft::Host;
use quorate_multiraft::care::Parcel;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::host::handover::Handover;

use crate::event_loops::{
    AwaitHandovers, AwaitRoot, CountUnusable, Follow, FollowNewest, GetDueDirectory, GetRoot,
    HandOver, Propose, RootState, SetLayout,
};
use crate::{Node, inputs};

/// The call of [`AwaitRoot`] that waits, with the state that it knows.
#[derive(Default)]
pub(crate) struct RootWatch(Option<(RequestId, RootState)>);

pub(crate) fn register(table: &mut CallTable) {
    table.of::<RootWatch>().on(|watch, AwaitRoot(known), step| {
        watch.0 = Some((step.id, known));
        None
    });
    let mut calls = table.of::<Hosts>();
    calls.on(|_, GetRoot, step| {
        // The run and the incarnation must be durable in this log before the log of another loop depends on them.
        step.answers.gated.push((step.id, GetRoot::answer(step.cx.host.root().clone())));
        None
    });
    calls.on(|keyspaces, Follow(root), step| {
        step.cx.follow(&mut keyspaces.owners(step.roots), root);
        Some(())
    });
    calls.on(|keyspaces, FollowNewest(root), step| {
        step.cx.follow(&mut keyspaces.owners(step.roots), root.get());
        Some(())
    });
    calls.on(|keyspaces, SetLayout(layout), step| {
        step.cx.set_layout(&mut keyspaces.owners(step.roots), layout);
        keyspaces.iter_mut().for_each(|it| it.on_layout(step.cx.host));
        Some(())
    });
    calls.on(|_, AwaitHandovers(to), step| {
        step.cx.host.await_handovers(step.id, to);
        None
    });
    calls.on(|keyspaces, HandOver(batch), step| {
        batch.take().into_iter().flatten().for_each(|input| take_over(keyspaces, input, step));
        Some(())
    });
    calls.on(|keyspaces, GetDueDirectory, step| Some(due_directory(keyspaces, step)));
    calls.on(|_, Propose(directory), step| step.submit(|root| root.plan(Ok(directory))));
    calls.on(|_, CountUnusable, step| Some([step.cx.host.unread(), step.cx.host.invalid_inputs()]));
}

/// The next directory, if root lacks a change that a keyspace of this loop has made.
pub(crate) fn due_directory(keyspaces: &Hosts, step: &Step<'_>) -> Option<Directory> {
    if step.cx.host.is_standby() {
        return None;
    }
    keyspaces.iter().find_map(|it| it.next_directory(step.root(), step.cx.host))
}

/// Answers the other loops that wait for a new state of root, or for inputs.
pub(crate) fn answer_polls(watch: &mut RootWatch, host: &mut Host, out: &mut Out<'_, Node>) {
    let root = host.root();
    if let Some((id, known)) = watch.0.take_if(|(_, known)| !known.is_same(root)) {
        // As for `GetRoot`. A full disk must not keep its alarm from the other loops, so only a new run waits.
        match (known.run, known.incarnation) == (root.run, root.incarnation) {
            true => out.reply_early(id, AwaitRoot::answer(root.clone())),
            false => out.reply(id, AwaitRoot::answer(root.clone())),
        }
    }
    while let Some((id, batch)) = host.take_handovers() {
        out.reply_early(id, AwaitHandovers::answer(Parcel::new(batch)));
    }
}

/// Takes an input that another loop of this node has passed on, as a step of its own.
fn take_over(keyspaces: &mut Hosts, input: Handover, step: &mut Step<'_>) {
    match input {
        Handover::Envelope(from, envelope) => {
            step.cx.host.note_handed_over(from, &envelope);
            inputs::deliver(keyspaces, from, envelope, step);
        }
        Handover::Lost(peer) => inputs::lose(keyspaces, peer, step),
        Handover::News(peer, news) => {
            let envelope = step.cx.on_sibling_news(&keyspaces.owners(step.roots), peer, news);
            if let Some(envelope) = envelope {
                inputs::deliver(keyspaces, peer, envelope, step);
            }
        }
        Handover::Model(message) => {
            drop(keyspaces.iter_mut().try_fold(message, |it, to| to.adopt(it)))
        }
    }
    inputs::advance(keyspaces, step);
}
