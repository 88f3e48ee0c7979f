//! Gives messages, timers and broken connections to root, the shards and the keyspaces, and then lets them all go on.

use quorate_core::{NodeId, UnixMillis};
use quorate_duties::busy_loops::AwaitBusyMembers;
use quorate_hosting::{Hosts, KeyspaceHost, Step};
use quorate_multiraft::{Context, Envelope, Notice, ROOT, Timer};
use quorate_root::Root;

pub(crate) fn deliver(keyspaces: &mut Hosts, from: NodeId, message: Envelope, step: &mut Step<'_>) {
    let (cx, arrived_at) = (&mut step.cx, UnixMillis(message.arrived_at_ms));
    cx.host.note_time(arrived_at);
    keyspaces.iter_mut().for_each(|it| it.follow_time(cx.host));
    let notices = cx.on_envelope(&mut keyspaces.owners(step.roots), from, message);
    for notice in notices {
        match notice {
            Notice::ClockProbe { sent } => cx.host.on_clock_probe(from, sent),
            Notice::ClockReply(reply) => {
                cx.host.on_clock_reply(from, reply);
                adjust_clock(keyspaces, cx);
            }
            notice => keyspaces.iter_mut().for_each(|it| it.hear(from, &notice, arrived_at, cx)),
        }
    }
}

pub(crate) fn fire(keyspaces: &mut Hosts, timer: Timer, step: &mut Step<'_>) {
    step.cx.on_timer(&mut keyspaces.owners(step.roots), timer);
    if timer == Timer::Tick {
        step.cx.tick_archive(&mut keyspaces.archived(step.roots));
        advance(keyspaces, step);
    }
    keyspaces.iter_mut().for_each(|it| it.fire(timer, step));
    if timer == Timer::Collect {
        step.roots.0.values_mut().for_each(|root| root.collect_garbage(&mut step.cx));
    }
}

pub(crate) fn lose(keyspaces: &mut Hosts, peer: NodeId, step: &mut Step<'_>) {
    step.cx.on_lost(&mut keyspaces.owners(step.roots), peer);
    keyspaces.iter_mut().for_each(|it| it.lose(peer, &mut step.cx));
}

/// Compares the node's clock with those of its peers, and with the times that its shards have reached.
pub(crate) fn adjust_clock(keyspaces: &mut Hosts, cx: &mut Context<'_>) {
    let was_agreed = cx.host.clock().was_agreed();
    cx.host.adjust_clock(&mut keyspaces.iter().flat_map(KeyspaceHost::shard_times));
    keyspaces.iter_mut().for_each(|it| it.on_clock_adjusted(was_agreed, cx));
}

/// Lets the shards follow root, and all requests go on as far as they can.
///
/// Root goes first, because its directory decides which replicas exist. Only a keyspace that has root's keys gives root new work
/// within a step, so these two take turns until both are idle. Each keyspace then needs one round, because none calls another.
pub(crate) fn advance(keyspaces: &mut Hosts, step: &mut Step<'_>) {
    keyspaces.iter_mut().for_each(|it| it.follow_time(step.cx.host));
    loop {
        if let Some(state) = step.roots.0.get_mut(&ROOT).and_then(Root::take_state) {
            step.cx.follow(&mut keyspaces.owners(step.roots), state);
        }
        while let Some((id, answer)) = step.roots.0.values_mut().find_map(Root::take_answer) {
            let left = keyspaces.iter_mut().try_fold(answer, |it, to| to.take_answer(id, it, step));
            if let Some(answer) = left {
                step.answers.pass_on(id, answer);
            }
        }
        if !keyspaces.iter_mut().any(|it| it.advance_with_root(step)) {
            break;
        }
    }
    keyspaces.iter_mut().for_each(|it| it.advance(step));
    if let Some((id, members)) = step.cx.host.take_busy_news() {
        step.answers.give::<AwaitBusyMembers>(id, members);
    }
}
