//! What is compared. A line is: label | row | settings | a request for each load | victims | word of success | note.
//!
//! The seed decides which node of Raft is elected. So its settings ask n2 and n3 to hand leadership to n1 before the load begins.

use super::Chapter;
use super::measured::Fault;

/// Victims: a follower that is not asked, and the leader.
pub(super) const CONSENSUS: Chapter = Chapter {
    file: "compare-consensus.md",
    loads: &[("at n1", false), ("at n2", true)],
    faults: &[("loss", Fault::Loss), ("follower", Fault::Crash(0)), ("leader", Fault::Crash(1))],
    entries: "
Raft | raft | nodes=3&also=n2.2@700,n3.2@700 | n1 n2 | n3 n1 | committed | The command is committed. One node may crash.
Multi-Paxos | multi_paxos | nodes=3 | n1 n2 | n3 n1 | | The command is chosen and executed. One node may crash.
Viewstamped Replication | viewstamped_replication | nodes=3 | n1 n2 | n3 n1 | done, as | The command is executed. One node may crash; the log is not on disk.
ZAB | zab | nodes=3 | n1 n2 | n3 n1 | | The change is delivered. One node may crash.
EPaxos | epaxos | nodes=3&keys=1 | n1 n2 | n3 n1 | | The command is executed. One node may crash; there is no leader.
PBFT | pbft | nodes=4 | n1 n2 | n4 n1 | done, as | The command is executed at the node that was asked. One node may lie.
HotStuff | hotstuff | nodes=4 | n1 n2 | n4 n1 | | The command is executed at the node that was asked. One node may lie; the leader rotates.
",
};

/// Victim: a participant.
pub(super) const TRANSACTIONS: Chapter = Chapter {
    file: "compare-transactions.md",
    loads: &[("transaction", true)],
    faults: &[("loss", Fault::Loss), ("crash", Fault::Crash(0)), ("cut", Fault::Cut(0))],
    entries: "
Two-phase commit | two_phase_commit | nodes=3 | n1 | n2 | committed | Writes at n2 and n3 commit together, under locks.
Three-phase commit | three_phase_commit | nodes=3 | n1 | n2 | Committed | All three nodes commit. The row has votes, and no data.
Saga | saga | nodes=3&units=100 | n1 | n2 | Completed | A step at n2 and then one at n3 are done. Others may see the first alone.
Percolator | percolator | nodes=3 | n2 | n3 | Committed | Keys at n1 and n3 are read and written, with snapshot isolation. The client is at n2, the timestamp oracle at n1.
Spanner | spanner | nodes=3 | n1 | n2 | Done | Writes at n2 and n3 commit together, with a timestamp that is in the past.
Calvin | calvin | nodes=3&balance=100 | n1 | n2 | true | A transfer from n1 to n2 has its place in the one order, and n1 has done its part.
",
};

/// Victims: a replica that is not asked, and the client's side of a partition.
pub(super) const CONSISTENCY: Chapter = Chapter {
    file: "compare-consistency.md",
    loads: &[("write", true), ("read", true)],
    faults: &[("loss", Fault::Loss), ("crash", Fault::Crash(0)), ("cut", Fault::Cut(1))],
    entries: "
Raft | raft | nodes=3&also=n2.2@700,n3.2@700 | n1 n1.1 | n3 n1 | | Linearizable. The client is at the leader.
Raft with a lease | raft | nodes=3&also=n2.2@700,n3.2@700&lease=10 | n1 n1.1 | n3 n1 | | Linearizable while clocks keep their bound.
ABD | abd_register | nodes=3 | n1.1 n1 | n3 n1 | | Linearizable reads and writes, without a leader. No compare-and-set.
Primary–backup | primary_backup | nodes=4 | n2.1 n2 | n3 n2 | | Linearizable. Two copies, a spare and a view service; the client is at the primary.
Chain replication | chain_replication | nodes=4 | n2.1 n2 | n4 n2 | | Linearizable in a synchronous network. Three copies and a master; the client is at the head.
Dynamo, majorities | dynamo | nodes=3&sloppy=0&fresh=1 | n1.1 n1 | n3 n1 | | A read finds every answered write, and may return several versions.
Session guarantees | session_guarantees | nodes=4&replicas=3 | n4.1 n4 | n3 n1.n4 | | A client sees its own writes, and never goes back. The client is a node of its own.
Dynamo, one copy | dynamo | nodes=3&read_quorum=1&write_quorum=1 | n1.1 n1 | n3 n1 | | Eventual: a read may miss any write of another node.
Two copies, CP | cap_pacelc | nodes=2 | n1.1 n1 | n2 n1 | | Linearizable. A write waits for both copies, so neither may fail.
Two copies, AP | cap_pacelc | nodes=2&wait=50 | n1.1 n1 | n2 n1 | | Eventual: a node waits a short time for the other, and then answers alone.
Multi-primary | multi_primary | nodes=3 | n1 - | n3 n1 | | Eventual: every node takes writes, and conflicts are resolved later.
",
};
