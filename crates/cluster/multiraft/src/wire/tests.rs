//! What is written is read back, and what was never written never panics.

use std::sync::Arc;

use proptest::prelude::*;
use quorate_core::SortedMap;
use quorate_raft::{
    Append, Entry, Handshake, InstallSnapshot, KnownIncarnation, Member, Membership, Message,
    Origin, Snapshot, Standing, Submission, VoteKind,
};

use super::newer::{Habits, Newer};
use super::*;
use crate::router::{Forward, Inquiry, Outcome as RelayOutcome, Relay};

fn membership() -> impl Strategy<Value = Membership> {
    let member =
        (0..3usize, any::<u64>(), any::<[u8; 3]>()).prop_map(|(standing, incarnation, context)| {
            let standing = [Standing::Voter, Standing::Learner, Standing::Recovering][standing];
            Member { standing, incarnation, context: Bytes::copy_from_slice(&context) }
        });
    let members = proptest::collection::btree_map(any::<u64>().prop_map(NodeId), member, 0..4)
        .prop_map(SortedMap::from_iter);
    (members.clone(), members).prop_map(|(members, outgoing)| Membership { members, outgoing })
}

fn entries() -> impl Strategy<Value = Vec<Entry>> {
    let origin = proptest::option::of((any::<u64>(), any::<u64>(), any::<u64>()));
    let payload = proptest::collection::vec(any::<u8>(), 0..40);
    let fields = (any::<u64>(), origin, payload, proptest::option::of(membership()));
    let entry = fields.prop_map(|(term, origin, payload, membership)| Entry {
        term: Term(term),
        origin: origin.map(|(node, boot, request)| Origin {
            node: NodeId(node),
            boot,
            request: RequestId(request),
        }),
        payload: payload.into(),
        membership: membership.map(Arc::new),
    });
    proptest::collection::vec(entry, 0..5)
}

fn snapshot() -> impl Strategy<Value = Snapshot> {
    (any::<u64>(), any::<u64>(), membership()).prop_map(|(index, term, membership)| Snapshot {
        index: Index(index),
        term: Term(term),
        membership: Arc::new(membership),
    })
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![
        any::<u64>().prop_map(|index| Outcome::Matched(Index(index))),
        Just(Outcome::Stale),
        any::<u64>().prop_map(|index| Outcome::NeedsSnapshot(Index(index))),
        (any::<u64>(), any::<u64>())
            .prop_map(|(transfer, next)| Outcome::ChunksTaken { transfer, next }),
        (any::<u64>(), any::<Option<u64>>(), any::<u64>()).prop_map(|(rejected, term, first)| {
            Outcome::Conflict {
                rejected: Index(rejected),
                term: term.map(Term),
                first: Index(first),
            }
        }),
    ]
}

fn handshake() -> impl Strategy<Value = Handshake> {
    prop_oneof![
        Just(Handshake::default()),
        any::<[u64; 3]>().prop_map(|[incarnation, boot, known]| Handshake {
            incarnation,
            boot,
            known
        }),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    let kinds = prop_oneof![Just(VoteKind::Pre), Just(VoteKind::Real), Just(VoteKind::Handover)];
    let ticket = (any::<u64>(), any::<u64>()).prop_map(|(boot, number)| Ticket { boot, number });
    let proposals = proptest::collection::vec((any::<u64>(), any::<[u8; 9]>()), 0..5);
    prop_oneof![
        (any::<[u64; 3]>(), kinds, handshake()).prop_map(
            |([term, last_term, last_index], kind, handshake)| {
                Message::RequestVote {
                    term: Term(term),
                    last_term: Term(last_term),
                    last_index: Index(last_index),
                    kind,
                    handshake,
                }
            }
        ),
        (any::<u64>(), any::<bool>(), any::<bool>(), handshake()).prop_map(
            |(term, is_pre, is_granted, handshake)| {
                Message::Vote { term: Term(term), is_pre, is_granted, handshake }
            }
        ),
        handshake().prop_map(|handshake| Message::Hello { handshake }),
        (any::<[u64; 5]>(), entries(), handshake()).prop_map(
            |([term, index, before, commit, round], entries, handshake)| {
                Message::Append(Append {
                    term: Term(term),
                    previous_index: Index(index),
                    previous_term: Term(before),
                    entries,
                    commit: Index(commit),
                    round,
                    handshake,
                })
            }
        ),
        (any::<u64>(), any::<u64>(), outcome(), handshake()).prop_map(
            |(term, round, outcome, handshake)| {
                Message::Appended { term: Term(term), round, outcome, handshake }
            }
        ),
        (any::<[u64; 3]>(), snapshot(), any::<[u8; 9]>(), any::<bool>(), handshake()).prop_map(
            |([term, transfer, number], snapshot, bytes, is_last, handshake)| {
                Message::InstallSnapshot(InstallSnapshot {
                    term: Term(term),
                    transfer,
                    snapshot,
                    number,
                    bytes: Bytes::copy_from_slice(&bytes),
                    is_last,
                    handshake,
                })
            }
        ),
        any::<u64>().prop_map(|term| Message::TimeoutNow { term: Term(term) }),
        any::<(u64, u64)>()
            .prop_map(|(term, index)| Message::Sleep { term: Term(term), index: Index(index) }),
        any::<(u64, u64)>()
            .prop_map(|(term, index)| Message::Asleep { term: Term(term), index: Index(index) }),
        any::<[u64; 3]>().prop_map(|[term, round, length_ms]| Message::Promised {
            term: Term(term),
            round,
            length_ms
        }),
        (any::<[u64; 3]>(), proposals).prop_map(|([term, boot, settled], proposals)| {
            let proposals = proposals
                .into_iter()
                .map(|(id, payload)| (RequestId(id), Bytes::copy_from_slice(&payload)));
            Message::Submit(Submission {
                term: Term(term),
                boot,
                settled_below: RequestId(settled),
                proposals: proposals.collect(),
            })
        }),
        ticket.clone().prop_map(|ticket| Message::ReadIndex { ticket }),
        (ticket, any::<u64>())
            .prop_map(|(ticket, at)| Message::ReadIndexAnswer { ticket, index: Index(at) }),
    ]
}

fn known() -> impl Strategy<Value = KnownIncarnation> {
    any::<[u64; 3]>().prop_map(|[incarnation, boot, told_in]| KnownIncarnation {
        incarnation,
        boot,
        told_in,
    })
}

fn relay() -> impl Strategy<Value = Relay> {
    let bytes = || any::<[u8; 9]>().prop_map(|bytes| Bytes::copy_from_slice(&bytes));
    let outcome = prop_oneof![
        bytes().prop_map(RelayOutcome::Reply),
        any::<(Option<u64>, u64)>().prop_map(|(leader, term)| RelayOutcome::NotLeader {
            leader: leader.map(NodeId),
            term
        }),
        Just(RelayOutcome::NotNow),
        Just(RelayOutcome::Overloaded),
        Just(RelayOutcome::NoSpace),
        Just(RelayOutcome::Damaged),
        Just(RelayOutcome::Unknown),
        Just(RelayOutcome::ReplyLost),
    ];
    prop_oneof![
        (any::<[u64; 4]>(), any::<u32>(), bytes()).prop_map(
            |([id, run, settled_below, term], group, command)| {
                let group = GroupId(group);
                Relay::Forward(Forward {
                    point: None,
                    id,
                    run,
                    settled_below,
                    group,
                    term,
                    is_recorded: id % 2 == 0,
                    command,
                })
            }
        ),
        any::<([u64; 3], u32, Option<u64>)>().prop_map(|([id, run, term], group, after)| {
            let (group, recorded_after) = (GroupId(group), after.map(Index));
            Relay::Inquiry(Inquiry { id, run, group, term, recorded_after })
        }),
        (any::<([u64; 2], Option<(u32, u64)>)>(), outcome).prop_map(
            |(([id, run], commit), outcome)| {
                let commit = commit.map(|(group, index)| (GroupId(group), Index(index)));
                Relay::Answer { id, run, outcome, commit }
            }
        ),
    ]
}

fn record() -> impl Strategy<Value = raft::Record> {
    prop_oneof![
        any::<[u64; 2]>().prop_map(|[boot, born]| raft::Record::Booted { boot, born }),
        any::<[u64; 2]>()
            .prop_map(|[incarnation, boot]| raft::Record::Reborn { incarnation, boot }),
        (any::<u64>(), known())
            .prop_map(|(peer, known)| raft::Record::Known { peer: NodeId(peer), known }),
        (any::<u64>(), any::<Option<u64>>()).prop_map(|(term, vote)| raft::Record::Voted {
            term: Term(term),
            vote: vote.map(NodeId)
        }),
        (any::<u64>(), entries(), any::<u64>()).prop_map(|(after, entries, commit)| {
            raft::Record::Appended { after: Index(after), entries, commit: Index(commit) }
        }),
        (
            (snapshot(), any::<bool>(), any::<[u64; 5]>(), any::<Option<u64>>()),
            proptest::collection::btree_map(any::<u64>().prop_map(NodeId), known(), 0..4),
        )
            .prop_map(
                |((snapshot, keeps_tail, [incarnation, born, boot, term, commit], vote), known)| {
                    raft::Record::Compacted {
                        snapshot,
                        keeps_tail,
                        incarnation,
                        born,
                        boot,
                        known: known.into_iter().collect(),
                        term: Term(term),
                        vote: vote.map(NodeId),
                        commit: Index(commit),
                    }
                }
            ),
    ]
}

proptest! {
    #[test]
    fn entries_are_written_by_hand_as_by_the_derived_code(group in 0..300_u32, message in message()) {
        let parts = vec![WirePart { group, message: Some((&message).into()) }];
        let mut derived = prost::Message::encode_to_vec(&WireEnvelope { parts, ..WireEnvelope::default() });
        let mut written = Vec::new();
        encode_envelope(&Envelope { messages: vec![(GroupId(group), message.clone())], ..Envelope::default() }, &mut written);
        if let Message::Append(Append { previous_index: after, entries, commit, .. }) = message {
            let record = raft::Record::Appended { after, entries, commit };
            derived.extend(prost::Message::encode_to_vec(&WireRecord { group, kind: Some(wire_record(&record)), born: None }));
            encode_record(&Record::of_raft(GroupId(group), record), &mut written);
        }
        prop_assert_eq!(written, derived);
    }

    #[test]
    fn an_envelope_is_read_back_as_it_was_written(
        messages in proptest::collection::vec((any::<u32>().prop_map(GroupId), message()), 0..4),
        relays in proptest::collection::vec(relay(), 0..4),
    ) {
        let envelope = Envelope { messages, relays, ..Envelope::default() };
        let mut buffer = Vec::new();
        encode_envelope(&envelope, &mut buffer);
        prop_assert_eq!(decode_envelope(buffer.into()), Ok(envelope));
    }

    #[test]
    fn a_record_is_read_back_as_it_was_written(group in any::<u32>(), record in record()) {
        let record = Record::of_raft(GroupId(group), record);
        let mut buffer = Vec::new();
        encode_record(&record, &mut buffer);
        let mut around = BytesMut::from("x");
        let blobs = encode_around_blobs(&record, &mut around, |it| vec![it.len() / 4..it.len() / 3, it.len() / 2..it.len()]);
        let mut joined = around[1..].to_vec();
        blobs.into_iter().rev().for_each(|(at, blob)| drop(joined.splice(at..at, blob)));
        prop_assert_eq!(&joined[..], &buffer[..]);
        prop_assert_eq!(decode_record(buffer.into()), Ok(record));
    }

    #[test]
    fn of_what_a_later_version_says_all_is_read_that_is_known(
        messages in proptest::collection::vec((any::<u32>().prop_map(GroupId), message()), 0..4),
        relays in proptest::collection::vec(relay(), 0..4),
        chance in any::<u64>(),
    ) {
        for kinds in [0, 30] {
            let (messages, relays) = (messages.clone(), relays.clone());
            let envelope = Envelope { messages, relays, ..Envelope::default() };
            let mut buffer = Vec::new();
            let mut newer = newer(Habits { fields: 70, parts: 30, kinds }, chance);
            let legible = newer.encode_envelope(&envelope, &mut buffer);
            prop_assert!(kinds > 0 || legible.messages == envelope.messages);
            prop_assert_eq!(decode_envelope(buffer.into()), Ok(legible));
        }
    }

    #[test]
    fn a_record_of_a_later_version_is_read_without_what_is_not_known(
        group in any::<u32>(),
        record in record(),
        chance in any::<u64>(),
    ) {
        let record = Record::of_raft(GroupId(group), record);
        let mut buffer = Vec::new();
        newer(Habits { fields: 70, parts: 0, kinds: 0 }, chance).encode_record(&record, &mut buffer);
        prop_assert_eq!(decode_record(buffer.into()), Ok(record));
    }

    #[test]
    fn bytes_that_nobody_wrote_are_never_a_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let bytes = Bytes::from(bytes);
        let _ = decode_envelope(bytes.clone());
        let _ = decode_record(bytes.clone());
        let _ = decode_snapshot(bytes);
    }

    #[test]
    fn a_damaged_envelope_or_record_is_an_error_or_another_one_and_never_a_panic(
        messages in proptest::collection::vec((any::<u32>().prop_map(GroupId), message()), 1..4),
        at in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut buffer = Vec::new();
        encode_envelope(&Envelope { messages, ..Envelope::default() }, &mut buffer);
        let at = at.index(buffer.len());
        buffer[at] = byte;
        let bytes = Bytes::from(buffer);
        let _ = decode_envelope(bytes.clone());
        let _ = decode_record(bytes);
    }
}

/// A later version with that chance.
fn newer(habits: Habits, chance: u64) -> Newer<impl FnMut(u64) -> u64> {
    let mut state = chance;
    let draw = move |bound| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % bound
    };
    Newer { habits, draw }
}

#[test]
fn a_record_that_says_nothing_of_its_lifes_beginning_may_have_told_anybody_of_any_run() {
    // Group 1, field 2: the third run, as versions wrote it that knew of no beginning.
    let booted = Record::of_raft(GroupId(1), raft::Record::Booted { boot: 3, born: 3 });
    assert_eq!(decode_record(Bytes::from_static(&[0x08, 1, 0x10, 3])), Ok(booted));

    let snapshot = Some(WireSnapshot::from(&Snapshot::default()));
    let compacted = WireCompacted { snapshot, boot: 3, ..WireCompacted::default() };
    let kind = Some(WireRecordKind::Compacted(compacted));
    let bytes = WireRecord { group: 1, kind, born: None }.encode_to_vec();
    let read = decode_record(bytes.into()).map(|record| record.record);
    assert!(
        matches!(read, Ok(RecordBody::Raft(raft::Record::Compacted { boot: 3, born: 3, .. }))),
        "{read:?}"
    );
}

#[test]
fn the_later_version_adds_to_every_message_that_there_is() {
    let sources = [
        include_str!("../wire.rs"),
        include_str!("entries.rs"),
        include_str!("membership.rs"),
        include_str!("snapshot.rs"),
    ];
    let messages: usize = sources.iter().map(|s| s.matches("#[prost(message, ").count()).sum();
    let listed = include_str!("newer.rs").matches("\n    (Kind::").count();
    // The fields of the envelope are put together by hand.
    assert_eq!(messages, listed + 4, "newer.rs doesn't know in which fields a message lies");
}

/// Field 15, a varint: a kind that no version has yet.
const OF_UNKNOWN_KIND: [u8; 2] = [0x78, 0x01];

#[test]
fn a_part_of_an_unknown_kind_is_counted_and_the_rest_of_its_envelope_is_taken() {
    let message = Message::TimeoutNow { term: Term(7) };
    let known = WirePart { group: 3, message: Some((&message).into()) }.encode_to_vec();
    // A vote of a kind that no version has yet.
    let vote = WireRequestVote { kind: 99, ..Default::default() };
    let vote = WirePart { group: 3, message: Some(WireMessage::RequestVote(vote)) };
    let mut buffer = Vec::new();
    for part in [&OF_UNKNOWN_KIND[..], &known, &vote.encode_to_vec(), &OF_UNKNOWN_KIND] {
        buffer.extend([0x0a, part.len() as u8]);
        buffer.extend(part);
    }
    let envelope =
        Envelope { messages: vec![(GroupId(3), message)], unread: 3, ..Envelope::default() };
    assert_eq!(decode_envelope(buffer.into()), Ok(envelope));
}

#[test]
fn an_unknown_kind_of_record_is_refused_by_name() {
    assert_eq!(
        decode_record(Bytes::copy_from_slice(&OF_UNKNOWN_KIND)),
        Err(WireError::Unknown("kind of record"))
    );
}

#[test]
fn notices_are_read_as_they_were_written() {
    use crate::Notice;
    let [sent, system, zero] = [7, 9, 0].map(quorate_core::UnixMillis);
    let reply = |cluster| Notice::ClockReply(crate::clock::ProbeReply { sent, system, cluster });
    let mut notices = vec![
        Notice::ClockProbe { sent },
        reply(None),
        reply(Some(zero)),
        Notice::Stopping { run: None },
        Notice::Stopping { run: Some(2) },
        Notice::Leading { group: GroupId(3), term: 4, commit: Index(5) },
        Notice::WhoLeads { group: GroupId(3) },
        Notice::Busy,
        Notice::Leaderless { group: GroupId(3) },
        Notice::WhatIsHeld { group: GroupId(3) },
        Notice::Holds { group: GroupId(3), held: "segments".into() },
        Notice::Listener { group: GroupId(3), listener: 8 },
    ];
    notices.extend(
        [false, true]
            .map(|is_finished| Notice::StopReply { is_finished, is_stopping: !is_finished }),
    );
    let envelope = Envelope { notices, ..Envelope::default() };
    let mut buffer = Vec::new();
    encode_envelope(&envelope, &mut buffer);
    assert_eq!(decode_envelope(buffer.into()), Ok(envelope));
}

proptest! {
    #[test]
    fn small_entries_do_not_keep_the_buffer_of_their_envelope(entries in entries()) {
        let append = Append {
            term: Term(1),
            previous_index: Index(0),
            previous_term: Term(0),
            entries,
            commit: Index(0),
            round: 0,
            handshake: Handshake::default(),
        };
        let messages = vec![(GroupId(3), Message::Append(append))];
        let mut buffer = Vec::new();
        encode_envelope(&Envelope { messages, ..Envelope::default() }, &mut buffer);
        let buffer = Bytes::from(buffer);
        let Ok(Envelope { messages, .. }) = decode_envelope(buffer.clone()) else { panic!("it was just written") };
        let [(_, Message::Append(append))] = &messages[..] else { panic!("{messages:?}") };
        prop_assert!(append.entries.iter().all(|it| !buffer.as_ptr_range().contains(&it.payload.as_ptr())));
    }
}

#[test]
fn the_context_of_traces_is_read_as_it_was_written_and_an_envelope_without_any_is_no_longer() {
    use crate::{Traced, TracedPart};

    let origin = Origin { node: NodeId(2), boot: 3, request: RequestId(4) };
    let parts = [
        TracedPart::Forward(5),
        TracedPart::Entry(GroupId(1), origin),
        TracedPart::ReadIndex(GroupId(6), Ticket { boot: 7, number: 8 }),
    ];
    let traced = parts.map(|part| Traced { part, trace: [9; 16], span: std::num::NonZeroU64::MAX });
    let (envelope, mut buffer) =
        (Envelope { traced: traced.into(), ..Envelope::default() }, Vec::new());
    encode_envelope(&Envelope::default(), &mut buffer);
    assert_eq!(buffer.len(), 0);
    encode_envelope(&envelope, &mut buffer);
    assert_eq!(decode_envelope(buffer.into()), Ok(envelope));
}
