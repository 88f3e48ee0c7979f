//! Finds out which [earlier behaviours](quorate_root::behaviours) the cluster keeps, and follows the operator's choice.
//!
//! A node needs them before it opens its ports, so it has a copy on its disk. With an empty disk it starts on a guess. Until the
//! guess is confirmed, it tells the cluster neither its zone nor its level, and serves no request that depends on the guess.
//! So a wrong guess changes nothing, and the node starts again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_duties::peers::{PeerCall, check_head, with_head};
use quorate_duties::service::Members;
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode, calls};
use quorate_kv::auth::AuthQuery;
use quorate_kv::request::{Level, Query};
use quorate_root::behaviours::{Behaviours, EARLIER, LEVEL, RECENT, are_ended_by, kept_at};
use quorate_root::error::Error;
use tracing::{info, warn};

use crate::calls::{MemberList, ReadClock};

/// A new node checks often for so long, because its start waits for the result.
const EAGER_FOR: Duration = Duration::from_secs(10);
const EAGER_EVERY: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// How sure a node is of the behaviours that it starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// They are its cluster's, or were at its last run.
    Known,
    /// It is an initial member with an empty disk. Its cluster is new, unless the node has lost its data.
    Bootstrapping,
    /// It has to ask its cluster.
    Unknown,
}

/// What a member says to a node that does not run yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The cluster exists, and keeps these behaviours.
    Keeps(Behaviours),
    /// It is an initial member with an empty disk, and has no sign that its cluster exists.
    Blank,
    /// It has such a sign, but has yet to learn the behaviours.
    Unsure,
}

/// Writes the known behaviours to the node's disk, durably. The error is for the log.
pub type SaveBehaviours = Arc<dyn Fn(Behaviours) -> Result<(), String> + Send + Sync>;

calls! {
    /// Asks a member for the behaviours that its cluster keeps.
    ReadBehaviours = 240 {
        /// Whether the caller has found all initial members blank.
        #[prost(bool, tag = "242")]
        is_new: bool,
        /// The caller's name, if it stops for that reason.
        #[prost(string, optional, tag = "243")]
        stopping: Option<String>,
    } -> BehavioursReply;
}

/// An earlier version sends none of these fields.
#[derive(Message)]
struct BehavioursReply {
    #[prost(bool, tag = "240")]
    is_understood: bool,
    /// None if the member has yet to learn them.
    #[prost(uint32, optional, tag = "241")]
    kept: Option<u32>,
    /// See [`Answer::Blank`].
    #[prost(bool, tag = "242")]
    is_blank: bool,
}

impl ReadBehaviours {
    const PLAIN: Self = ReadBehaviours { is_new: false, stopping: None };

    /// Tells the operator of a blank member why its cluster does not begin.
    fn log_stop(&self) {
        if let Some(member) = &self.stopping {
            warn!(
                member,
                "an initial member stops, because a new cluster refuses one of its settings; see its log"
            );
        }
    }
}

/// The question of a node that does not run yet, to a member of `cluster`.
pub fn question(cluster: u64) -> Vec<u8> {
    with_head(cluster, ReadBehaviours::PLAIN.to_question())
}

/// As [`question`], for a member that has left it unanswered. An earlier version lists the members only while it has a leader.
/// It takes this question for a [`ReadClock`], and so shows at least that it is an earlier version.
pub fn question_without_leader(cluster: u64) -> Vec<u8> {
    [ReadClock {}.to_question(), question(cluster)].concat()
}

/// Tells an initial member that its cluster is new. `stopping` is the name of the sender, if that stops it.
pub fn news(cluster: u64, stopping: Option<&String>) -> Vec<u8> {
    let call = ReadBehaviours { is_new: true, stopping: stopping.cloned() };
    with_head(cluster, call.to_question())
}

/// Answers for a blank member that does not run yet, without waiting. `on_news` is called for each of the [`news`].
pub fn serve_blank(services: &mut CallTable, on_news: Box<dyn Fn() + Send + Sync>) {
    services.add(move |call: ReadBehaviours| {
        call.log_stop();
        if call.is_new {
            on_news();
        }
        std::future::ready(Ok(BehavioursReply { is_understood: true, kept: None, is_blank: true }))
    });
}

/// Reads an answer to [`question`]; none if it is invalid. A member of an earlier version answers with the list of members, and
/// the lowest level that one of them has announced stands in for the cluster's.
pub fn answer_in(cluster: u64, answer: Bytes) -> Option<Answer> {
    check_head(Some(cluster), &answer).ok()?;
    let reply = BehavioursReply::decode(answer.clone()).ok()?;
    if reply.is_understood {
        let without = if reply.is_blank { Answer::Blank } else { Answer::Unsure };
        return Some(reply.kept.map_or(without, |kept| Answer::Keeps(Behaviours(kept))));
    }
    let members = Members::from(MemberList::decode(answer).ok()?).members;
    let lowest = members.iter().map(|it| it.info.level).filter(|level| *level > 0).min();
    let has_ended = lowest.map(Level).is_some_and(are_ended_by);
    Some(Answer::Keeps(if has_ended { RECENT } else { EARLIER }))
}

/// Sets the node's [`NodeBehaviours`], and answers its peers. The returned duty ends only if the node must start again, because
/// its guess or its copy was wrong. The right behaviours are saved by then. A wrong guess of the `irrelevant` behaviours needs no
/// new start, because they change nothing on this node.
pub fn start(
    node: &LocalNode,
    (mut kept, certainty): (Behaviours, Certainty),
    irrelevant: Behaviours,
    save: SaveBehaviours,
    services: &mut CallTable,
) -> BoxFuture<'static, ()> {
    let state = node.state::<NodeBehaviours>();
    state.start(kept, certainty == Certainty::Known);
    let began_blank = certainty == Certainty::Bootstrapping && kept == Behaviours::NONE;
    let asked = node.clone();
    services.add(move |call: ReadBehaviours| {
        let node = asked.clone();
        async move {
            let kept = node.state::<NodeBehaviours>().kept().map(|it| it.0);
            let is_blank = began_blank && kept.is_none() && node.status().await?.incarnation == 0;
            if is_blank {
                call.log_stop();
            }
            Ok(BehavioursReply { is_understood: true, kept, is_blank })
        }
    });
    let duty = Duty { node: node.clone(), state, save };
    Box::pin(async move {
        if certainty != Certainty::Known {
            let learned = duty.learn(certainty).await;
            let is_right = learned.without(irrelevant) == kept.without(irrelevant);
            if is_right {
                duty.state.set(learned);
            }
            duty.save(learned).await;
            if !is_right {
                return;
            }
            kept = learned;
        } else if kept.without(RECENT) != Behaviours::NONE
            && duty.node.status().await.is_ok_and(|it| are_ended_by(it.level))
        {
            return duty.save(RECENT).await;
        }
        duty.follow(kept).await;
        std::future::pending().await
    })
}

struct Duty {
    node: LocalNode,
    state: Arc<NodeBehaviours>,
    save: SaveBehaviours,
}

impl Duty {
    async fn learn(&self, certainty: Certainty) -> Behaviours {
        loop {
            if let Some(kept) = self.ask(certainty).await {
                return kept;
            }
            let is_eager = self.node.uptime() < EAGER_FOR;
            self.node.sleep(if is_eager { EAGER_EVERY } else { CHECK_EVERY }).await;
        }
    }

    async fn ask(&self, certainty: Certainty) -> Option<Behaviours> {
        let node = &self.node;
        let status = node.status().await.ok()?;
        let leader = status.leader?;
        // A member that has lost its data learns that from the first message of a leader.
        if certainty == Certainty::Bootstrapping && status.incarnation == 0 {
            return Some(Behaviours::NONE);
        }
        if leader != node.me() && status.level < LEVEL {
            let members = node.members(false).await.ok()?.members;
            let leader = members.iter().find(|it| it.node == leader)?;
            let reply = node.call_member(leader, &ReadBehaviours::PLAIN).await.ok()?;
            if reply.is_understood {
                return reply.kept.map(Behaviours);
            }
        }
        self.read_newest().await.ok()
    }

    /// The kept behaviours by the store alone, with every committed change.
    async fn read_newest(&self) -> Result<Behaviours, Error> {
        self.node.query(Query::Auth(AuthQuery::Status), false).await?;
        let level = self.node.status().await?.level;
        if level < LEVEL { Ok(kept_at(level)) } else { self.stored().await }
    }

    async fn stored(&self) -> Result<Behaviours, Error> {
        Ok(self.node.history(None).await?.auth.kept_behaviours())
    }

    /// Follows the cluster's level and its store, until no behaviour is left to end.
    async fn follow(&self, mut kept: Behaviours) {
        loop {
            let Ok(status) = self.node.status().await else { return };
            if kept.without(RECENT) != Behaviours::NONE && are_ended_by(status.level) {
                kept = RECENT;
                self.change_to(kept).await;
            }
            if status.level >= LEVEL
                && let Ok(stored) = self.stored().await
            {
                if stored == kept && kept == Behaviours::NONE {
                    return;
                }
                // After a restart, the store may be behind the copy on the disk.
                if stored != kept
                    && let Ok(newest) = self.read_newest().await
                    && newest != kept
                {
                    kept = newest;
                    self.change_to(kept).await;
                }
            }
            self.node.next_round(CHECK_EVERY).await;
        }
    }

    async fn change_to(&self, kept: Behaviours) {
        self.save(kept).await;
        self.state.set(kept);
        info!("the cluster's choice of behaviours has changed; see `quorate upgrade status`");
    }

    /// Tries until it succeeds.
    async fn save(&self, kept: Behaviours) {
        let mut is_logged = false;
        loop {
            let save = self.save.clone();
            match self.node.run_blocking(move || save(kept)).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) if !std::mem::replace(&mut is_logged, true) => {
                    warn!(
                        error,
                        "cannot save the cluster's behaviours; retrying until it succeeds"
                    );
                }
                _ => self.node.sleep(CHECK_EVERY).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use quorate_core::NodeId;
    use quorate_duties::service::Member;
    use quorate_root::members::MemberInfo;

    use super::*;
    use crate::calls::ListMembers;

    fn guess(services: &CallTable, cluster: u64) -> Option<Answer> {
        answer_in(cluster, services.answer(7, question(cluster).into())?.now_or_never()?)
    }

    #[test]
    fn a_guess_follows_a_member_that_knows_and_is_careful_beside_an_earlier_version() {
        let few = RECENT;
        for (levels, kept) in [([0, 0, 0], EARLIER), ([14, 16, 21], EARLIER), ([0, 20, 21], few)] {
            let mut earlier = CallTable::default();
            earlier.add(move |_: ListMembers| {
                let members = levels.map(|level| Member {
                    node: NodeId(1),
                    is_learner: false,
                    info: MemberInfo { level, ..MemberInfo::default() },
                });
                std::future::ready(Ok(Members { term: 1, members: members.into() }.into()))
            });
            assert_eq!(guess(&earlier, 7), Some(Answer::Keeps(kept)), "{levels:?}");
        }
        for kept in [None, Some(0), Some(5)] {
            let mut services = CallTable::default();
            services.add(move |_: ReadBehaviours| {
                std::future::ready(Ok(BehavioursReply {
                    is_understood: true,
                    kept,
                    is_blank: false,
                }))
            });
            let expected = kept.map_or(Answer::Unsure, |it| Answer::Keeps(Behaviours(it)));
            assert_eq!(guess(&services, 7), Some(expected));
            assert_eq!(guess(&services, 8), None, "a member of another cluster");
        }
    }
}
