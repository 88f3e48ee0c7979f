//! The task that asks one shard for its events, by long polls. See [`quorate_redis::feed`] for the shard's side.
//!
//! After any failure the link registers again. The shard replays the events that the link lacks, or says what was missed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_frontend::tasks;
use quorate_redis::message::{Delivery, Gap, Lineage, Listen, Message, Successor};
use quorate_redis::{Reply, Slot};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::hub::{Hub, Update};

/// How long an answer may take. A leader answers a long poll several times a second.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// While a shard is silent, caches are flushed so often.
const FLUSH_EVERY: Duration = Duration::from_secs(1);
/// After so long a silence, subscribers are disconnected: another node may reach the shard.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// So many requests must have failed by then. The silence may be a pause of this node.
const FAILURES_MIN: u32 = 3;
const PAUSE: Duration = Duration::from_millis(20);

/// Which subscriptions get a link's messages.
struct Served {
    /// Their version. Later subscriptions have had no message from the link.
    version: u64,
    /// Whether the next events may be replayed ones. Those may be older than the later subscriptions.
    is_replaying: bool,
}

/// Follows the shard that begins with the slot `first`, until no topic needs it. `changes` tells of changed subscriptions.
/// The subscriptions up to the version `inherited` get all events of a shard that was split off.
pub(crate) fn spawn(hub: Arc<Hub>, first: Slot, changes: Arc<Notify>, inherited: Option<u64>) {
    tasks::spawn_unsupervised(run(hub, first, changes, inherited));
}

async fn run(hub: Arc<Hub>, first: Slot, changes: Arc<Notify>, inherited: Option<u64>) {
    let mut request = Listen::new(hub.name, first, inherited.map(|_| Listen::FIRST_ENTRY));
    let mut served = Served { version: inherited.unwrap_or(0), is_replaying: false };
    let (mut heard, mut flushed, mut failures) = (Instant::now(), Instant::now(), 0_u32);
    // The number of the last catch-up that has ended, and of the catch-up in flight.
    let (mut asked, mut caught_up, mut in_flight) = (hub.catch_ups.asked(), 0, None::<u64>);
    let mut lineage = Lineage::default();
    loop {
        let (registers, wanted) = (request.registration.is_none(), *asked.borrow_and_update());
        // A new registration does not wait for prepared transactions, so a catch-up begins again after it.
        in_flight = in_flight.filter(|_| !registers);
        let catches_up = !registers && in_flight.is_none() && wanted > caught_up;
        in_flight = in_flight.or(catches_up.then_some(wanted));
        request.number = hub.requests.fetch_add(1, Ordering::Relaxed);
        let Some(Update { version, topics, is_subscribed }) =
            hub.update(first, registers, catches_up)
        else {
            // A new leader awaits this node, unless it hears that there are no topics.
            if registers && request.complete_upto.is_some() {
                let command = Message::Listen(request).into();
                drop(timeout(ANSWERED_WITHIN, hub.keyspace.ask(first, command)).await);
            }
            return;
        };
        let is_poll = request.registration.is_some() && topics.is_empty();
        let command = Message::Listen(Listen { topics, ..request.clone() }).into();
        let deadline = if is_poll { heard } else { Instant::now() } + ANSWERED_WITHIN;
        let reply = tokio::select! {
            biased;
            reply = timeout_at(deadline, hub.keyspace.ask(first, command)) => reply,
            // The shard keeps the events until a later request says that they were received.
            () = changes.notified(), if is_poll => continue,
            _ = asked.changed(), if is_poll && in_flight.is_none() => continue,
        };
        if let Some(successor) =
            reply.as_ref().ok().and_then(|it| Successor::from_reply(it.as_ref().ok()?))
        {
            let is_seamless = successor.continues(std::mem::take(&mut lineage));
            if request.complete_upto.is_some() && !is_seamless {
                hub.report(first, Gap::Messages);
            }
            if let Successor::Lower(_, last) = successor {
                if request.complete_upto.is_none() {
                    // The link has yet to find the further shards. The lower link would take them for split off, and replay them.
                    hub.confirm(first, 0, last, None);
                }
                return hub.end_link(first);
            }
            request = Listen::new(hub.name, first, is_seamless.then_some(Listen::FIRST_ENTRY));
            continue;
        }
        let delivery = match reply {
            Ok(Ok(Reply::Value(bytes))) => Delivery::decode(bytes).ok(),
            Ok(Ok(Reply::Done)) if is_poll && Instant::now() < deadline => continue,
            _ => None,
        };
        if !is_subscribed {
            // Publishers do not wait for a link without topics, so its queued messages may be overtaken. A new subscriber must
            // not get them, and has missed nothing: it gets a new registration.
            (request, lineage) = (Listen::new(hub.name, first, None), Lineage::default());
            continue;
        }
        if let Some(delivery) = delivery {
            let (is_complete, latest) = (delivery.complete_upto > 0, delivery.lineage);
            take(&hub, &mut request, &mut served, version, delivery);
            // The next request lets a merge go on.
            let is_prepared =
                latest.final_for == 0 || latest == lineage || hub.prepare_merge(first).await;
            lineage = if is_prepared { latest } else { Lineage::default() };
            if let Some(number) = in_flight.take_if(|_| is_complete) {
                caught_up = number;
                hub.catch_ups.finish(first, number);
            }
            (heard, flushed, failures) = (Instant::now(), Instant::now(), 0);
            continue;
        }
        failures = failures.saturating_add(1);
        request.register_again();
        if request.complete_upto.is_some() && flushed.elapsed() > FLUSH_EVERY {
            let is_lost = heard.elapsed() > SILENCE_MAX && failures >= FAILURES_MIN;
            hub.report(first, if is_lost { Gap::Messages } else { Gap::Changes });
            flushed = Instant::now();
        }
        sleep(PAUSE).await;
        // The check asks all event loops, and a stalled loop must not keep the link from flushing caches.
        if let Ok(checked) = timeout(FLUSH_EVERY, hub.keyspace.check_shard(first)).await {
            hub.note_outage(first, checked.is_err());
        }
    }
}

/// Passes on what the shard has answered to a request with a version of the subscriptions, and prepares the next request.
fn take(
    hub: &Arc<Hub>,
    request: &mut Listen,
    served: &mut Served,
    version: u64,
    delivery: Delivery,
) {
    let has_listened = request.complete_upto.is_some();
    if request.registration.is_none() {
        served.is_replaying = request.cursor.is_some();
    }
    if let Some(gap) = request.advance(&delivery) {
        hub.report(request.slot, gap);
    }
    hub.report_overtaken(request.slot, delivery.last);
    let receivers = if served.is_replaying { served.version } else { version };
    hub.fan_out(delivery.events, receivers);
    // A new subscription is confirmed only when the replay is over, because it gets no message until then.
    served.is_replaying &= delivery.complete_upto == 0;
    if !served.is_replaying {
        served.version = version;
    }
    hub.confirm(request.slot, served.version, delivery.last, has_listened.then_some(receivers));
}
