//! The database's encodings and its peers, for the runtime.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::{NodeId, SortedMap};
use quorate_frontend::clock;
use quorate_frontend::url::HttpUrl;
use quorate_node::event_loops::HandOver;
use quorate_node::handover::Handover;
use quorate_node::service::NodeRequest;
use quorate_node::{Envelope, Node, Record, Timer, levels, wire};
use quorate_runtime::{Codec, Load, Merge, Roster, Undecodable, Writer};

/// How late a tick may be without a loss of time. Leases and sessions count ticks, and each timer fires a little late.
pub const TICK_CATCH_UP: Duration = Duration::from_millis(25);

/// See [`wire`].
pub(crate) struct NodeCodec;

impl Codec<Node> for NodeCodec {
    fn encode_message(message: &Envelope, buffer: &mut BytesMut) {
        wire::encode_envelope_reserving(message, buffer, BytesMut::reserve);
    }

    fn decode_message(bytes: Bytes) -> Result<Envelope, Undecodable> {
        let mut envelope = wire::decode_envelope(bytes).map_err(undecodable)?;
        envelope.stamp(|| clock::steady().0);
        Ok(envelope)
    }

    fn encode_record(record: &Record, buffer: &mut BytesMut) {
        wire::encode_record_reserving(record, buffer, BytesMut::reserve);
    }

    fn decode_record(bytes: Bytes) -> Result<Record, Undecodable> {
        wire::decode_record(bytes).map_err(undecodable)
    }

    fn encode_around_blobs(record: &Record, buffer: &mut BytesMut) -> Vec<(usize, Bytes)> {
        wire::encode_around_blobs(record, buffer, quorate_keyspaces::exports::blobs_in)
    }

    fn visit_carried(request: &NodeRequest, visit: &mut dyn FnMut(NodeId, &Envelope)) {
        let Some(HandOver(batch)) = request.body.call::<HandOver>() else { return };
        batch.inspect(|inputs| {
            for input in inputs {
                if let Handover::Envelope(from, envelope) = input {
                    visit(*from, envelope);
                }
            }
        });
    }

    fn is_bulk(message: &Envelope) -> bool {
        message.is_bulk()
    }

    fn merge_of_forward(message: &Envelope) -> Option<Merge<Envelope>> {
        if message.is_short_forward() { Some(Envelope::merge_forward) } else { None }
    }

    fn is_traced(message: &Envelope) -> bool {
        !message.traced.is_empty()
    }
}

impl Roster<Node> for NodeCodec {
    const CALLS_LEVEL: u32 = levels::SHARED_CONNECTIONS.0;

    fn why_halted(state: &Node) -> Option<String> {
        state.why_halted()
    }

    fn is_paced(timer: &Timer) -> bool {
        *timer == Timer::Batch
    }

    fn catch_up(timer: &Timer) -> Option<Duration> {
        (*timer == Timer::Tick).then_some(TICK_CATCH_UP)
    }

    fn is_heartbeat(timer: &Timer) -> bool {
        matches!(timer, Timer::Heartbeat | Timer::Peers)
    }

    fn is_urgent(request: &NodeRequest) -> bool {
        request.body.is_urgent
    }

    fn judges_silence(timer: &Timer) -> bool {
        matches!(
            timer,
            Timer::Group(_, quorate_raft::Timer::Election | quorate_raft::Timer::Quorum)
        )
    }

    fn load(state: &Node, durable: u64) -> Load {
        let (host, raft) = (state.host(), |group| state.raft(group));
        Load {
            held: host.held_requests(raft),
            in_flight: host.requests_in_flight(raft),
            may_sync_late: host.may_sync_late(durable, raft),
            has_work_during_sync: host.leads_unsynced(raft),
            reads: host.read_rounds(),
        }
    }

    fn writers(state: &Node, durable: u64, writers: &mut Vec<Writer>) {
        writers.extend(state.host().groups_with_unsynced_entries(durable).filter_map(|group| {
            let raft = state.raft(group)?;
            let uncommitted = raft.log().last_index().0 - raft.commit().0;
            Some(Writer { id: group.0.into(), requests: uncommitted as usize })
        }));
    }

    fn awaits_sync_of_peer(timer: &Timer) -> bool {
        matches!(timer, Timer::Group(_, quorate_raft::Timer::Spares))
    }

    fn level(state: &Node) -> u32 {
        state.level().0
    }

    fn allows_blobs(state: &Node) -> bool {
        state.host().root().level >= levels::BLOBS.0
    }

    fn loops(state: &Node) -> Option<u32> {
        state.host().loops()
    }

    fn version(state: &Node) -> u64 {
        state.peers_version()
    }

    fn peers(state: &Node) -> SortedMap<NodeId, Vec<String>> {
        let urls = state.peer_urls().into_iter();
        urls.map(|(node, urls)| {
            // Other members have agreed on a URL that this version cannot use, but theirs can.
            let usable = urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
            (node, usable.map(|url| url.address()).collect())
        })
        .collect::<SortedMap<_, _>>()
    }
}

fn undecodable(error: wire::WireError) -> Undecodable {
    Undecodable { what: error.to_string() }
}

#[cfg(test)]
mod tests {
    use quorate_core::{GroupId, RequestId};
    use quorate_raft::{self as raft, Config, Entry, Index, Origin, Term};
    use quorate_storage::log::RECORD_BYTES_MAX;

    use super::*;

    #[test]
    fn the_log_takes_a_record_of_as_many_entries_as_one_may_hold() {
        const COUNT: usize = 1 << 10;
        // Nothing is proposed that is shorter, and no number takes more room.
        let (payload, most) = (Bytes::from_static(b"p"), u64::MAX);
        let origin = Origin { node: NodeId(most), boot: most, request: RequestId(most) };
        let entry = Entry { term: Term(most), origin: Some(origin), payload, membership: None };
        let (after, commit) = (Index(most), Index(most));
        let record = raft::Record::Appended { after, entries: vec![entry; COUNT], commit };
        let mut buffer = BytesMut::new();
        NodeCodec::encode_record(&Record::of_raft(GroupId(u32::MAX), record), &mut buffer);
        let records = Config::new(NodeId(1), Vec::new()).append_bytes_max / COUNT;
        assert!((buffer.len() * records) as u64 <= RECORD_BYTES_MAX, "{} bytes", buffer.len());
    }
}
