//! Forwards changes of members, and reads the members' token clocks. Each task ends when all its handles are dropped.

use std::future::ready;

use quorate_core::NodeId;
use quorate_duties::event_loops::EventLoop;
use quorate_duties::root_calls::{ChangeMembers, GiveUpMember};
use quorate_duties::service::{MemberChange, NodeRequest, NodeResponse};
use quorate_duties::table::CallTable;
use quorate_duties::{Call, LocalNode};
use quorate_frontend::url::HttpUrl;
use quorate_members::calls::{ClockReply, ReadClock, RunTime};
use quorate_members::{LocalMember, known_members};
use quorate_plugin::answer_each;
use quorate_root::error::Error;
use quorate_runtime::Handle;

use crate::{ClockReading, Clocks, RunClock};

/// A handle on the node that forwards changes of the members to root's leader.
pub(crate) fn forward_changes(local: LocalMember) -> Handle<NodeRequest, NodeResponse> {
    let (handle, questions) = Handle::channel();
    answer_each("member changes", questions, move |it| forward(local.clone(), it));
    handle
}

/// Starts the clock by which this node's tokens expire. Returns it with a handle that reads the clocks of other members.
pub(crate) fn token_clocks(node: LocalNode, services: &mut CallTable) -> (RunClock, Clocks) {
    let (clock, (clocks, questions)) = (RunClock::start(), Handle::channel());
    services.add(move |_: ReadClock| {
        let ClockReading { run, ms } = clock.read();
        ready(Ok(ClockReply { clock: Some(RunTime { run, ms }) }))
    });
    answer_each("token clocks", questions, move |member| {
        let reading = clock_of(node.clone(), member);
        async { Some(reading.await) }
    });
    (clock, clocks)
}

async fn forward(local: LocalMember, request: NodeRequest) -> Option<NodeResponse> {
    let members = if let Some(ChangeMembers(mut change)) = request.body.call().cloned() {
        match normalize(&mut change) {
            Ok(()) => local.change(change).await,
            Err(error) => Err(error),
        }
    } else if let Some(GiveUpMember(node)) = request.body.call() {
        local.give_up(*node).await
    } else {
        return local.node.post_to(EventLoop::FIRST, request.user, request.body)?.await.ok();
    };
    Some(members.map_or_else(NodeResponse::Failed, ChangeMembers::answer))
}

async fn clock_of(node: LocalNode, member: NodeId) -> Option<ClockReading> {
    let member = known_members(&node).await.into_iter().find(|it| it.node == member)?;
    let RunTime { run, ms } = node.call_member(&member, &ReadClock {}).await.ok()?.clock?;
    Some(ClockReading { run, ms })
}

/// Writes peer URLs as all nodes write them, so that they can be compared.
fn normalize(change: &mut MemberChange) -> Result<(), Error> {
    let (MemberChange::Add { peer_urls, .. }
    | MemberChange::AddDataNode { peer_urls, .. }
    | MemberChange::Update { peer_urls, .. }) = change
    else {
        return Ok(());
    };
    for url in peer_urls {
        let normal: HttpUrl = url.parse().map_err(|_| Error::MemberBadUrls)?;
        *url = normal.to_string();
    }
    Ok(())
}
