use quorate_raft::{Member, Standing};

use super::*;

const ME: NodeId = NodeId(1);

fn proposal(request: u64) -> Entry {
    let origin = Some(Origin { node: ME, boot: 1, request: RequestId(request) });
    Entry { term: Term(1), origin, payload: "write".into(), membership: None }
}

fn appended(after: u64, entry: Entry) -> Bytes {
    let record =
        raft::Record::Appended { after: Index(after), entries: vec![entry], commit: Index(0) };
    let mut bytes = Vec::new();
    wire::encode_record(&Record::of_raft(GroupId(1024), record), &mut bytes);
    bytes.into()
}

#[test]
fn a_damaged_record_is_of_an_unknown_group_if_a_sound_one_has_another_proposal_in_its_place() {
    for (request, unattributed) in [(2, 0), (9, 1)] {
        let mut salvage = LogSalvage::default();
        salvage.add_sound(appended(0, proposal(1))).unwrap();
        salvage.add_damaged(&appended(1, proposal(2)));
        salvage.add_sound(appended(1, proposal(request))).unwrap();
        assert_eq!(salvage.unattributed, unattributed);
    }
}

#[test]
fn a_voter_that_only_the_log_shows_counts_as_another_one() {
    for (standing, is_alone) in [(Standing::Learner, true), (Standing::Voter, false)] {
        let mut members = Membership::of_voters([ME]);
        let applied = Snapshot { membership: Arc::new(members.clone()), ..Snapshot::default() };
        members
            .members
            .insert(NodeId(2), Member { standing, incarnation: 0, context: Bytes::new() });
        let mut remains = GroupRemains::default();
        remains.append(
            Index(0),
            &[Entry { membership: Some(Arc::new(members)), ..proposal(1) }],
            false,
        );
        assert_eq!(remains.has_only_voter(ME, &applied), is_alone);
    }
}
