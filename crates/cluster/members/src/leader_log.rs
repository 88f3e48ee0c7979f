//! Log lines about the leader and the other members: which member leads, whether there is a leader, and which members do not
//! answer.
//!
//! [`crate::maintenance`] calls [`LeaderLog::tell`] a few times a second.

use std::time::Duration;

use quorate_core::{NodeId, SortedMap};
use quorate_duties::service::{Member, Status};
use tracing::{info, warn};

use crate::founding;

/// A leader that is missing, or a member that is silent, for less than this may only be slow.
const SILENT_AFTER_MIN: Duration = Duration::from_secs(3);
/// Without a leader, members answer whenever one is to be elected: so many elections must have failed.
const SILENT_AFTER_ELECTIONS: u32 = 3;
/// How often it is repeated that there is no leader.
const MISSING_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How many changes of the leader are said within a minute. Of more, the last is said when the minute is over.
const CHANGES_PER_MINUTE: u32 = 10;
const MINUTE: Duration = Duration::from_secs(60);

/// What the node knows at one tick.
#[derive(Clone, Copy, Debug)]
struct Observed<'a> {
    now: Duration,
    /// The leader and its term.
    leader: Option<(NodeId, u64)>,
    /// Whether the node takes no part yet, for a reason that is said elsewhere.
    is_waiting: bool,
    members: &'a [Member],
    /// How many bytes each peer has ever sent.
    received: &'a [(NodeId, u64)],
}

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Notice {
    /// Another leader than before, or the same in another term.
    Found {
        leader: NodeId,
        term: u64,
        previous: Option<NodeId>,
    },
    Lost {
        leader: NodeId,
    },
    /// There is no leader for so long, and these voting members do not answer.
    Missing {
        lasts: Duration,
        silent: Vec<NodeId>,
    },
    /// This node leads, and a member does not answer.
    Silent {
        member: NodeId,
    },
    Answers {
        member: NodeId,
    },
}

/// When a member was last heard.
#[derive(Debug)]
struct Heard {
    bytes: u64,
    at: Duration,
    is_said_silent: bool,
}

/// Remembers what was said, and who was heard.
#[derive(Debug)]
pub(crate) struct LeaderLog {
    me: NodeId,
    silent_after: Duration,
    /// The leader that was said last, and its term; none if it was said that there is none.
    said: Option<(NodeId, u64)>,
    /// The last leader that was said.
    previous: Option<NodeId>,
    /// The leader at the last tick, and since when it is that.
    leader: Option<NodeId>,
    since: Duration,
    missing_said_at: Option<Duration>,
    /// When the minute began in which changes are counted, and how many were said since.
    minute: (Duration, u32),
    heard: SortedMap<NodeId, Heard>,
}

impl LeaderLog {
    pub(crate) fn new(me: NodeId, election_timeout: Duration, now: Duration) -> Self {
        LeaderLog {
            me,
            silent_after: SILENT_AFTER_MIN.max(election_timeout * SILENT_AFTER_ELECTIONS),
            said: None,
            previous: None,
            leader: None,
            since: now,
            missing_said_at: None,
            minute: (now, 0),
            heard: SortedMap::new(),
        }
    }

    /// Says what is new.
    pub(crate) fn tell(
        &mut self,
        status: &Status,
        members: &[Member],
        received: &[(NodeId, u64)],
        now: Duration,
    ) {
        let name = |node| founding::name(node, members);
        let tick = Observed {
            now,
            leader: status.leader.map(|leader| (leader, status.term)),
            is_waiting: !status.awaited.is_empty() || status.awaits_readmission(),
            members,
            received,
        };
        for line in self.tick(tick) {
            match line {
                Notice::Found { leader, term, previous } => {
                    let previous = previous.map(name);
                    if leader == self.me {
                        info!(term, previous, "this node leads");
                    } else {
                        info!(leader = name(leader), term, previous, "this node follows a leader");
                    }
                }
                Notice::Lost { leader } if leader == self.me => {
                    warn!("this node leads no more; writes wait for a leader");
                }
                Notice::Lost { leader } => {
                    warn!(leader = name(leader), "lost the leader; writes wait for another one");
                }
                Notice::Missing { lasts, silent } if silent.is_empty() => warn!(
                    seconds = lasts.as_secs(),
                    "no leader, though the other members answer: this node answers only serializable reads. If more than half of \
                     the members have lost their votes, no member may lead; `quorate doctor` says how to get out"
                ),
                Notice::Missing { lasts, silent } => {
                    warn!(
                        seconds = lasts.as_secs(),
                        no_answer_from = founding::names(&silent, members),
                        "no leader: this node answers only serializable reads; a majority of the voting members must run \
                         and reach each other"
                    );
                }
                Notice::Silent { member } => {
                    warn!(member = name(member), "a member does not answer")
                }
                Notice::Answers { member } => {
                    info!(member = name(member), "a member answers again")
                }
            }
        }
    }

    fn tick(&mut self, tick: Observed<'_>) -> Vec<Notice> {
        let leader = tick.leader.map(|(leader, _)| leader);
        // A node that takes no part yet misses no leader.
        if self.leader != leader || tick.is_waiting {
            (self.leader, self.since, self.missing_said_at) = (leader, tick.now, None);
        }
        let mut lines: Vec<Notice> = self.leader_line(&tick).into_iter().collect();
        lines.extend(self.hear(&tick));
        let lasts = tick.now - self.since;
        if lasts < self.silent_after {
            return lines;
        }
        if leader.is_none() && !tick.is_waiting {
            lines.extend(self.missing_line(&tick, lasts));
        } else if leader == Some(self.me) {
            let silent_after = self.silent_after;
            for (member, heard) in &mut self.heard {
                if tick.now - heard.at >= silent_after && !heard.is_said_silent {
                    heard.is_said_silent = true;
                    lines.push(Notice::Silent { member: *member });
                }
            }
        }
        lines
    }

    /// Says who leads, if another one was said last.
    fn leader_line(&mut self, tick: &Observed<'_>) -> Option<Notice> {
        if tick.leader == self.said {
            return None;
        }
        if tick.now - self.minute.0 >= MINUTE {
            self.minute = (tick.now, 0);
        }
        if self.minute.1 == CHANGES_PER_MINUTE {
            return None;
        }
        self.minute.1 += 1;
        self.said = tick.leader;
        match tick.leader {
            Some((leader, term)) => {
                let previous = self.previous.replace(leader);
                Some(Notice::Found { leader, term, previous })
            }
            None => self.previous.map(|leader| Notice::Lost { leader }),
        }
    }

    fn missing_line(&mut self, tick: &Observed<'_>, lasts: Duration) -> Option<Notice> {
        let is_repeated =
            self.missing_said_at.is_some_and(|at| tick.now - at < MISSING_AGAIN_AFTER);
        if is_repeated {
            return None;
        }
        self.missing_said_at = Some(tick.now);
        let is_silent = |member: &&Member| {
            let heard = self.heard.get(&member.node);
            !member.is_learner
                && heard.is_some_and(|heard| tick.now - heard.at >= self.silent_after)
        };
        let silent = tick.members.iter().filter(is_silent).map(|member| member.node).collect();
        Some(Notice::Missing { lasts, silent })
    }

    /// Notes who was heard since the last tick. Returns what is to be said of those that had been silent.
    fn hear(&mut self, tick: &Observed<'_>) -> Vec<Notice> {
        let peers: Vec<NodeId> = tick.members.iter().map(|member| member.node).collect();
        self.heard.retain(|node, _| peers.contains(node));
        // Who takes part is known from the start, unless a leader has just taken a member in.
        let at = if tick.leader.is_some() { tick.now } else { self.since };
        for peer in peers.into_iter().filter(|peer| *peer != self.me) {
            self.heard.entry(peer).or_insert(Heard { bytes: 0, at, is_said_silent: false });
        }
        let mut lines = Vec::new();
        for (member, bytes) in tick.received {
            if let Some(heard) = self.heard.get_mut(member).filter(|heard| heard.bytes != *bytes) {
                (heard.bytes, heard.at) = (*bytes, tick.now);
                if std::mem::take(&mut heard.is_said_silent) {
                    lines.push(Notice::Answers { member: *member });
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use quorate_root::members::MemberInfo;

    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const THIRD: NodeId = NodeId(3);

    /// A node of three that ticks once a second.
    struct Node {
        log: LeaderLog,
        members: Vec<Member>,
        now: Duration,
        is_waiting: bool,
        received: [(NodeId, u64); 2],
    }

    impl Node {
        fn new() -> Self {
            let member = |node| Member { node, is_learner: false, info: MemberInfo::default() };
            let now = Duration::ZERO;
            Node {
                log: LeaderLog::new(ME, Duration::from_secs(1), now),
                members: [ME, OTHER, THIRD].map(member).into(),
                now,
                is_waiting: false,
                received: [(OTHER, 0), (THIRD, 0)],
            }
        }

        /// Ticks for so many seconds, while `heard` speak and this one leads. Returns what is said, and in which second.
        fn tick(
            &mut self,
            seconds: u32,
            leader: Option<u64>,
            heard: &[NodeId],
        ) -> Vec<(u32, Notice)> {
            let mut said = Vec::new();
            for second in 1..=seconds {
                self.now += Duration::from_secs(1);
                for (_, bytes) in self.received.iter_mut().filter(|(node, _)| heard.contains(node))
                {
                    *bytes += 100;
                }
                let lines = self.log.tick(Observed {
                    now: self.now,
                    leader: leader.map(|leader| (NodeId(leader), 7)),
                    is_waiting: self.is_waiting,
                    members: &self.members,
                    received: &self.received,
                });
                said.extend(lines.into_iter().map(|line| (second, line)));
            }
            said
        }
    }

    #[test]
    fn a_leader_that_is_found_lost_and_replaced_is_said_once_each() {
        let mut node = Node::new();
        let found = |leader, previous| [(1, Notice::Found { leader, term: 7, previous })];
        assert_eq!(node.tick(100, Some(2), &[OTHER]), found(OTHER, None));
        assert_eq!(node.tick(2, None, &[THIRD]), [(1, Notice::Lost { leader: OTHER })]);
        assert_eq!(node.tick(100, Some(3), &[THIRD]), found(THIRD, Some(OTHER)));
        assert_eq!(node.tick(2, Some(1), &[THIRD]), found(ME, Some(THIRD)));
    }

    #[test]
    fn a_node_without_a_leader_says_who_does_not_answer_and_repeats_it_every_minute() {
        let mut node = Node::new();
        let missing = |seconds, silent: &[NodeId]| Notice::Missing {
            lasts: Duration::from_secs(seconds),
            silent: silent.into(),
        };
        let said = node.tick(70, None, &[OTHER]);
        assert_eq!(said, [(3, missing(3, &[THIRD])), (63, missing(63, &[THIRD]))]);
        let said = node.tick(60, None, &[]);
        assert_eq!(said, [(53, missing(123, &[OTHER, THIRD]))]);
    }

    #[test]
    fn a_new_node_misses_no_leader_before_it_takes_part() {
        let mut node = Node::new();
        node.is_waiting = true;
        assert_eq!(node.tick(100, None, &[]), []);
        node.is_waiting = false;
        let found = Notice::Found { leader: OTHER, term: 7, previous: None };
        assert_eq!(node.tick(2, None, &[OTHER, THIRD]), []);
        assert_eq!(node.tick(2, Some(2), &[OTHER, THIRD]), [(1, found)]);
    }

    #[test]
    fn a_leader_says_which_member_does_not_answer_and_when_it_does_again() {
        let mut node = Node::new();
        node.tick(10, Some(1), &[OTHER, THIRD]);
        assert_eq!(node.tick(100, Some(1), &[OTHER]), [(3, Notice::Silent { member: THIRD })]);
        let said = node.tick(100, Some(1), &[OTHER, THIRD]);
        assert_eq!(said, [(1, Notice::Answers { member: THIRD })]);
    }

    #[test]
    fn leaders_that_come_and_go_do_not_fill_the_log_and_the_last_is_said() {
        let mut node = Node::new();
        let mut said = Vec::new();
        for _ in 0..50 {
            said.extend(node.tick(1, Some(2), &[]));
            said.extend(node.tick(1, None, &[]));
        }
        assert!(said.len() <= 2 * CHANGES_PER_MINUTE as usize, "{} lines", said.len());
        let last = node.tick(60, Some(3), &[OTHER, THIRD]);
        let found = Notice::Found { leader: THIRD, term: 7, previous: Some(OTHER) };
        assert_eq!(last.last().map(|(_, line)| line), Some(&found));
    }
}
