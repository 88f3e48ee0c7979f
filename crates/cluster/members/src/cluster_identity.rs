//! Gives a cluster its [identity](quorate_duties::cluster_identity), and ends a node whose disk is of another cluster.
//!
//! Root's leader draws the identity into the membership. Each member saves it, and then has root list it as a holder. Two nodes
//! with disks of different clusters exchange no messages, but neither knows which of them is in the wrong place. So a node asks
//! the voters, before it serves and whenever it has no leader. It ends if a majority of them refuses it.
//!
//! Fewer voters stop a node that has not served in this run, if they show that its disk is the older one:
//!
//! - Only earlier versions have worked with the disk, and a voter lists this member as a holder of an identity.
//! - The node has no majority without voters that have served in their present runs, as in a cluster of two.
//!
//! Disks without an identity cannot be told apart. But Raft takes the vote of a member that has forgotten one of its runs, and
//! an earlier cluster's disk remembers runs that the present members never had. So a node does not start if its first messages
//! would leave a working cluster without a majority. That is as safe as if the node had stayed down.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, pending};
use futures_util::stream::FuturesUnordered;
use prost::Message;
use quorate_core::NodeId;
use quorate_duties::cluster_identity::{Claim, DiskIdentity, GetRuns, KnownDisks, Runs};
use quorate_duties::peers::{PeerCall, check_head, with_head};
use quorate_duties::rest::Changing;
use quorate_duties::service::{Member, MemberChange, Status};
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode, calls};
use quorate_root::Root;
use quorate_root::levels::IDENTITY;
use quorate_root::members::listed;
use tracing::{debug, info, warn};

use crate::recent_lines::is_news;
use crate::{LocalMember, founding, known_members};

/// A node checks often for so long after its start, so that a new cluster soon has its identity.
const EAGER_FOR: Duration = Duration::from_secs(10);
const EAGER_EVERY: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a node waits for the voters. Only a silent one costs that time, and only if the others do not decide.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// Writes to the node's disk which cluster it belongs to, durably. The error is for the log.
pub type SaveIdentity = Arc<dyn Fn(DiskIdentity) -> Result<(), String> + Send + Sync>;

/// Why a node must not run with its disk. Each case has the names of the members that have answered so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A majority of the voters has the disks of another cluster.
    OtherIdentity(String),
    /// These voters work in a cluster, and this node would take their votes.
    OtherHistory(String),
    /// These voters have worked with another disk of this member, and later than this one was used.
    Superseded(String),
}

calls! {
    /// Asks a member whether the sender's disk belongs to its cluster.
    CompareDisks = 260 {
        #[prost(message, required, tag = "260")]
        claim: Claim,
        #[prost(uint64, tag = "261")]
        from: u64,
        /// Whether the sender ends, because it has found that its disk does not belong here.
        #[prost(bool, tag = "262")]
        is_refused: bool,
        /// The member that the sender means. Another member may have its address by now, and has runs of its own.
        #[prost(uint64, tag = "263")]
        to: u64,
    } -> Comparison;
}

/// An earlier version sends none of the fields, which refuses nothing.
#[derive(Message)]
struct Comparison {
    #[prost(bool, tag = "260")]
    is_foreign: bool,
    #[prost(fixed64, tag = "261")]
    identity: u64,
    /// None while the member starts, and if the sender means another member.
    #[prost(message, optional, tag = "262")]
    runs: Option<Runs>,
    /// See [`KnownDisks::has_served`].
    #[prost(bool, tag = "276")]
    has_served: bool,
    /// Whether its disk is [unmarked](DiskIdentity::Unmarked).
    #[prost(bool, tag = "277")]
    is_unmarked: bool,
}

/// Notes what a recovered node knows, and returns the check that it must pass before it serves or sends a message. `saved` is
/// what [`SaveIdentity`] has written last. Meanwhile, the node must answer its peers with [`serve_at_start`].
pub fn check_at_start(
    node: &LocalNode,
    root: &Root,
    saved: DiskIdentity,
) -> BoxFuture<'static, Result<(), Refusal>> {
    let (node, members) = (node.clone(), listed(root.raft().committed_membership()));
    let disks = node.state::<KnownDisks>();
    disks.set_mutants(node.mutants());
    let runs = Vec::from_iter(members.iter().map(|it| (it.node, Runs::of(root, it.node))));
    let is_restored = saved == DiskIdentity::Unmarked && is_unused(&runs);
    let saved = if is_restored { DiskIdentity::Missing } else { saved };
    // The log may be ahead of the saved copy.
    disks.set_own(identity_in(&members).unwrap_or(saved));
    // A member asks to be listed only once it holds the identity, so that entry need not be committed.
    note_members(&disks, &listed(root.raft().membership()));
    Box::pin(async move { ask_voters(&node, &members, &runs).await })
}

/// Answers the checks of other members while this node's event loop does not run yet.
pub fn serve_at_start(node: &LocalNode, services: &mut CallTable) {
    serve(node, false, services);
}

/// Answers the checks of other members, and refuses the other calls of another cluster. The returned duty keeps the identity,
/// and ends only if the node must not go on.
pub fn start(
    member: &LocalMember,
    (saved, save): (DiskIdentity, SaveIdentity),
    services: &mut CallTable,
) -> BoxFuture<'static, Refusal> {
    let disks = member.node.state::<KnownDisks>();
    serve(&member.node, true, services);
    services.refuse_other_identities(disks.clone());
    Box::pin(Duty { member: member.clone(), disks, saved, save }.run())
}

/// Tells a member of another cluster that this node runs in the place of its peer `claimed`, and ends. It then names that peer in
/// `quorate doctor`.
pub fn tell_refusal<'a>(
    node: &'a LocalNode,
    address: &'a str,
    cluster: u64,
    claimed: NodeId,
) -> BoxFuture<'a, ()> {
    let call = CompareDisks { from: claimed.0, is_refused: true, ..CompareDisks::default() };
    let asked = node.ask_peer(address, with_head(cluster, call.to_question()));
    Box::pin(async move { drop(node.timeout(ANSWERS_WITHIN, asked).await) })
}

fn serve(node: &LocalNode, is_running: bool, services: &mut CallTable) {
    let node = node.clone();
    services.add(move |call: CompareDisks| {
        let (node, peer) = (node.clone(), NodeId(call.from));
        async move {
            let disks = node.state::<KnownDisks>();
            // The duty may not have seen the newest holders yet.
            if is_running && call.claim.identity == 0 {
                note_members(&disks, &known_members(&node).await);
            }
            let is_foreign = disks.is_foreign(peer, call.claim);
            if is_foreign || call.is_refused {
                disks.note(peer, true);
            }
            if call.is_refused && is_news(&node, &format!("foreign disk {peer}")) {
                warn!(%peer, "a member has started with the disk of another cluster, and was refused");
            }
            let runs = match is_running && !is_foreign && call.to == node.me().0 {
                true => node.call(GetRuns(peer)).await.ok(),
                false => None,
            };
            let (has_served, is_unmarked) = (disks.has_served(), disks.own() == DiskIdentity::Unmarked);
            Ok(Comparison { is_foreign, identity: disks.identity(), runs, has_served, is_unmarked })
        }
    });
}

struct Duty {
    member: LocalMember,
    disks: Arc<KnownDisks>,
    saved: DiskIdentity,
    save: SaveIdentity,
}

impl Duty {
    async fn run(mut self) -> Refusal {
        let node = self.member.node.clone();
        let (began, mut asked_at) = (node.uptime(), node.uptime());
        loop {
            let Ok(status) = node.status().await else { return pending().await };
            let members = known_members(&node).await;
            self.keep(&status, &members).await;
            note_members(&self.disks, &members);
            if status.leader.is_some() {
                self.disks.note_leader();
                self.record(&status, &members).await;
            } else if node.uptime() - asked_at >= CHECK_EVERY / 2 {
                // Raft has spoken by now, so only the identities are compared.
                if let Err(refusal) = ask_voters(&node, &members, &[]).await {
                    return refusal;
                }
                asked_at = node.uptime();
            }
            let is_settled =
                status.leader.is_some() && members.iter().all(|it| it.info.holds_identity);
            let is_eager = !is_settled && node.uptime() - began < EAGER_FOR;
            let period = if is_eager { EAGER_EVERY } else { CHECK_EVERY };
            node.rest_if(is_settled, period, Changing::STORAGE).await;
        }
    }

    /// Saves the identity of the committed membership, or that the node has caught up with a cluster that has none.
    async fn keep(&mut self, status: &Status, members: &[Member]) {
        // A restored disk counts itself from the start. A leader tells it if it has run before, and so is behind.
        let has_caught_up = status.is_counted && status.commit_index > 0 && status.leader.is_some();
        let own = match (identity_in(members), self.disks.own()) {
            (Some(identity), _) => identity,
            (None, DiskIdentity::Blank) if has_caught_up => DiskIdentity::Missing,
            (None, DiskIdentity::Unmarked) if status.leader.is_some() => DiskIdentity::Missing,
            (None, own) => own,
        };
        if own == self.saved {
            return;
        }
        let (node, save) = (&self.member.node, self.save.clone());
        match node.run_blocking(move || save(own)).await {
            Ok(Ok(())) => {
                self.saved = own;
                self.disks.set_own(own);
            }
            Ok(Err(error)) if is_news(node, &format!("identity {error}")) => {
                warn!(error, "cannot save the cluster's identity; retrying until it succeeds");
            }
            _ => {}
        }
    }

    /// Has root draw the identity if this node leads, or list this node as a holder.
    async fn record(&self, status: &Status, members: &[Member]) {
        let node = &self.member.node;
        let Some(own) = members.iter().find(|it| it.node == node.me()) else { return };
        let outcome = match identity_in(members) {
            None if status.level >= IDENTITY && status.leader == Some(node.me()) => {
                let identity = node.random().max(1);
                let drawn = node.change_members(MemberChange::DrawIdentity { identity }).await;
                drawn.inspect(|_| info!("the cluster has drawn its identity"))
            }
            Some(identity) if identity == self.saved && !own.info.holds_identity => {
                let held = self.member.change(MemberChange::HoldIdentity { node: own.node }).await;
                held.inspect(|_| info!("this node holds the cluster's identity"))
            }
            _ => return,
        };
        if let Err(error) = outcome {
            debug!(%error, "could not record the cluster's identity yet");
        }
    }
}

/// Compares this node's disk with those of the other voters. `runs` has what this node remembers of them, if that counts.
async fn ask_voters(
    node: &LocalNode,
    members: &[Member],
    runs: &[(NodeId, Runs)],
) -> Result<(), Refusal> {
    let disks = node.state::<KnownDisks>();
    if disks.own() == DiskIdentity::Blank {
        return Ok(());
    }
    let is_unmarked = disks.own() == DiskIdentity::Unmarked;
    let voters = Vec::from_iter(members.iter().filter(|it| !it.is_learner));
    let others = || voters.iter().filter(|it| it.node != node.me());
    let mut tally = Tally::new(voters.len(), others().count() < voters.len());
    let mut asked = FuturesUnordered::new();
    for voter in others() {
        asked.push(async move { (voter.node, compare(node, voter, false).await) });
    }
    let gather = async {
        // A majority of unmarked disks may be of an earlier cluster, so each voter is heard.
        while (is_unmarked || !tally.is_accepted())
            && let Some((voter, answer)) = asked.next().await
        {
            let ours = runs.iter().find(|(peer, _)| *peer == voter).map(|(_, runs)| *runs);
            answer.into_iter().for_each(|answer| tally.add(voter, &answer, ours));
        }
    };
    node.timeout(ANSWERS_WITHIN, gather).await;
    let refusal = if let Some(refusers) = tally.foreign_majority() {
        // A disk that has met no member has only the backup, with which every cluster of this id begins.
        if is_unused(runs) && disks.own() == DiskIdentity::Missing {
            disks.set_own(DiskIdentity::Blank);
            return Ok(());
        }
        Refusal::OtherIdentity(founding::names(&refusers, members))
    } else if let Some(later) =
        tally.later_disks(is_unmarked).filter(|_| !disks.has_served() && !is_unused(runs))
    {
        Refusal::Superseded(founding::names(&later, members))
    } else if tally.costs_the_majority() && !node.mutants().has("takes_the_votes_of_a_majority") {
        Refusal::OtherHistory(founding::names(&tally.losing, members))
    } else {
        return Ok(());
    };
    // The others name this node in `quorate doctor`.
    node.timeout(ANSWERS_WITHIN, join_all(others().map(|it| compare(node, it, true)))).await;
    Err(refusal)
}

/// Unlike other calls, this one is answered across two identities.
async fn compare(node: &LocalNode, voter: &Member, is_refused: bool) -> Option<Comparison> {
    let claim = node.state::<KnownDisks>().claim_for(voter.node);
    let call = CompareDisks { claim, from: node.me().0, is_refused, to: voter.node.0 };
    let question = with_head(node.cluster_id(), call.to_question());
    for address in node.peer_addresses(voter) {
        if let Ok((answer, _)) = node.ask_peer(&address, question.clone()).await
            && check_head(Some(node.cluster_id()), &answer).is_ok()
        {
            return Comparison::decode(answer).ok();
        }
    }
    None
}

/// The answers of the voters.
struct Tally {
    voters: usize,
    is_voter: bool,
    /// How many other voters fit this node's disk.
    accepting: usize,
    /// The voters with disks of other clusters, each with its identity.
    foreign: Vec<(NodeId, u64)>,
    /// Those of them that have served in their present runs.
    served: Vec<NodeId>,
    /// The voters of a working cluster that would lose their votes to this node's first message.
    losing: Vec<NodeId>,
    /// Whether this node would lose its own vote.
    loses_own: bool,
}

impl Tally {
    fn new(voters: usize, is_voter: bool) -> Self {
        let (foreign, served, losing) = Default::default();
        Tally { voters, is_voter, accepting: 0, foreign, served, losing, loses_own: false }
    }

    fn add(&mut self, voter: NodeId, answer: &Comparison, ours: Option<Runs>) {
        if answer.is_foreign {
            self.served.extend(answer.has_served.then_some(voter));
            // An unmarked disk is older than any identity that lists its member, and its node ends.
            return self.foreign.extend((!answer.is_unmarked).then_some((voter, answer.identity)));
        }
        let (loses, takes) = ours.zip(answer.runs).map_or((false, false), |(ours, theirs)| {
            let works = theirs.has_leader || answer.has_served;
            (works && ours.takes_vote_of(theirs), theirs.takes_vote_of(ours))
        });
        self.losing.extend(loses.then_some(voter));
        self.loses_own |= takes;
        self.accepting += usize::from(!loses && !takes);
    }

    fn is_majority(&self, count: usize) -> bool {
        count > self.voters / 2
    }

    fn is_accepted(&self) -> bool {
        self.is_majority(self.accepting + usize::from(self.is_voter))
    }

    /// The voters of one other cluster, if they are a majority.
    fn foreign_majority(&self) -> Option<Vec<NodeId>> {
        let of = |identity| self.foreign.iter().filter(move |it| it.1 == identity).map(|it| it.0);
        self.foreign.iter().map(|it| Vec::from_iter(of(it.1))).find(|it| self.is_majority(it.len()))
    }

    /// The voters that show that this node's disk is the older one.
    fn later_disks(&self, is_unmarked: bool) -> Option<Vec<NodeId>> {
        if is_unmarked && !self.foreign.is_empty() {
            return Some(self.foreign.iter().map(|it| it.0).collect());
        }
        (!self.served.is_empty() && !self.is_majority(self.voters - self.served.len()))
            .then(|| self.served.clone())
    }

    fn costs_the_majority(&self) -> bool {
        let lost = self.losing.len() + usize::from(self.is_voter && self.loses_own);
        !self.losing.is_empty() && !self.is_majority(self.voters - lost)
    }
}

/// Whether a node that starts has never met a member.
fn is_unused(runs: &[(NodeId, Runs)]) -> bool {
    !runs.is_empty() && !runs.iter().any(|(_, it)| it.have_met())
}

fn identity_in(members: &[Member]) -> Option<DiskIdentity> {
    members.iter().find_map(|it| NonZeroU64::new(it.info.cluster_identity)).map(DiskIdentity::Of)
}

fn note_members(disks: &KnownDisks, members: &[Member]) {
    disks.set_members(&Vec::from_iter(members.iter().map(|it| (it.node, it.info.holds_identity))));
}

#[cfg(test)]
mod tests {
    use super::DiskIdentity::{Blank, Missing, Of};
    use super::*;

    /// The answers of the voters from 2 on, each with its identity, whether it has served, and whether it is unmarked.
    fn refused_by(voters: usize, answers: &[(u64, bool, bool)]) -> Tally {
        let mut tally = Tally::new(voters, true);
        for (voter, &(identity, has_served, is_unmarked)) in (2..).map(NodeId).zip(answers) {
            let answer =
                Comparison { is_foreign: true, identity, runs: None, has_served, is_unmarked };
            tally.add(voter, &answer, None);
        }
        tally
    }

    #[test]
    fn unmarked_disks_outvote_no_identity_and_one_identity_stops_them() {
        assert_eq!(refused_by(3, &[(0, false, true); 2]).foreign_majority(), None);
        assert!(refused_by(3, &[(0, false, false); 2]).foreign_majority().is_some());
        let one = refused_by(3, &[(9, false, false)]);
        assert_eq!([true, false].map(|it| one.later_disks(it)), [Some(vec![NodeId(2)]), None]);
    }

    #[test]
    fn a_voter_that_has_served_stops_a_node_only_if_that_has_no_majority_without_it() {
        assert_eq!(refused_by(2, &[(9, true, false)]).later_disks(false), Some(vec![NodeId(2)]));
        assert_eq!(refused_by(2, &[(9, false, false)]).later_disks(false), None);
        assert_eq!(refused_by(3, &[(9, true, false)]).later_disks(false), None);
    }

    #[test]
    fn two_nodes_agree_on_whether_their_disks_are_of_one_cluster() {
        let (one, two) = (NodeId(1), NodeId(2));
        let [first, second] = [NonZeroU64::MIN, NonZeroU64::MAX].map(Of);
        for (own, theirs, is_holder, is_foreign) in [
            (first, first, true, false),
            (first, second, false, true),
            (first, Missing, true, true),
            (first, Missing, false, false),
            (first, Blank, true, false),
            (Missing, Missing, false, false),
            (Missing, Blank, false, false),
        ] {
            let (here, there) = (KnownDisks::default(), KnownDisks::default());
            here.set_own(own);
            here.set_members(&[(two, is_holder)]);
            there.set_own(theirs);
            let verdicts = [
                here.is_foreign(two, there.claim_for(one)),
                there.is_foreign(one, here.claim_for(two)),
            ];
            assert_eq!(verdicts, [is_foreign; 2], "{own:?} meets {theirs:?}");
        }
    }
}
