//! The order of the waiting requests: start-time fair queueing on each of three levels.
//!
//! Source: Goyal, Vin and Cheng, "Start-time fair queueing", 1996.
//!
//! A *flow* is an API, a user of an API, or a connection of a user. Each flow has a *tag*, which grows by the cost of each
//! request that it is served. Among the flows with waiting requests, the one with the lowest tag is next, and that tag becomes
//! the *clock* of their level. So flows that always wait are served equal costs.
//!
//! Departures:
//!
//! - A flow that begins to wait gets a tag one request ahead of the clock. With the clock's own value, a stream of new
//!   connections would stop the clock, and starve the others.
//! - The tag of a flow that sends less than its share falls behind the clock. Such a flow is *light*, and may spend the
//!   difference on requests that do not wait.
//! - Among very many flows, an unusually large request is charged less than its cost. Otherwise its flow would wait for minutes,
//!   until each of the others has been served as much.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

use super::REQUEST_COST;

/// How far a tag can be behind the clock. A new flow is that far behind.
const CREDIT_MAX: u64 = 32 * REQUEST_COST as u64;
/// After one request of a flow, the others are served at most so much together, or one usual request each.
const PAUSE_COST_MAX: usize = 8 << 20;
/// The usual cost is the moving average of about so many requests.
const AVERAGED_REQUESTS: usize = 16;

/// A flow with the flows below it. The whole queue is the flow above all APIs.
#[derive(Debug)]
pub(super) struct FairQueue<T> {
    /// This flow's tag, on the clock of the level above.
    tag: u64,
    clock: u64,
    /// The usual cost of a request of the flows below.
    usual_cost: usize,
    flows: HashMap<u64, FairQueue<T>>,
    /// The tags and keys of the flows with waiting requests.
    turns: BinaryHeap<Reverse<(u64, u64)>>,
    /// Only a connection has requests of its own.
    requests: VecDeque<T>,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        let (flows, turns, requests) = Default::default();
        FairQueue { tag: 0, clock: CREDIT_MAX, usual_cost: REQUEST_COST, flows, turns, requests }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty() && self.requests.is_empty()
    }

    /// Forgets what the flows of an empty queue have been served.
    pub(super) fn forget(&mut self) {
        *self = Self::new();
    }

    /// Adds a request. Its `path` has the key of its flow on each level.
    pub(super) fn push(&mut self, path: &[u64], request: T) {
        let [key, below @ ..] = path else { return self.requests.push_back(request) };
        let earliest = self.clock + REQUEST_COST as u64;
        let flow = self.flow(*key);
        let begins_to_wait = flow.is_empty();
        flow.push(below, request);
        if begins_to_wait {
            flow.tag = flow.tag.max(earliest);
            let turn = Reverse((flow.tag, *key));
            self.turns.push(turn);
        }
    }

    /// Gives the next connection's requests to `serve`, until the costs that it returns exceed `turn_cost`. Returns their sum.
    pub(super) fn pop(&mut self, turn_cost: usize, serve: &mut dyn FnMut(T) -> usize) -> usize {
        let Some(Reverse((tag, key))) = self.turns.pop() else {
            let mut cost = 0;
            while cost <= turn_cost
                && let Some(request) = self.requests.pop_front()
            {
                cost += serve(request);
            }
            return cost;
        };
        self.clock = tag;
        let flow = self.flows.get_mut(&key).expect("a flow with a turn is kept");
        let cost = flow.pop(turn_cost, serve);
        let charge_max = self.usual_cost.max(PAUSE_COST_MAX / self.turns.len().max(1));
        flow.tag += cost.min(charge_max) as u64;
        self.usual_cost = (self.usual_cost * (AVERAGED_REQUESTS - 1) + cost) / AVERAGED_REQUESTS;
        if !flow.is_empty() {
            self.turns.push(Reverse((flow.tag, key)));
        }
        cost
    }

    /// Whether a request need not wait. If so, its flows are charged. The highest of its flows in which no request waits decides.
    pub(super) fn pass_if_light(&mut self, path: &[u64], cost: usize) -> bool {
        let [key, below @ ..] = path else { return false };
        let clock = self.clock;
        let flow = self.flow(*key);
        let is_light = if flow.is_empty() {
            flow.tag = flow.tag.max(clock - CREDIT_MAX);
            flow.tag + cost as u64 <= clock
        } else {
            flow.pass_if_light(below, cost)
        };
        if is_light {
            flow.tag += cost as u64;
        }
        is_light
    }

    /// The flow with a key. Before the table grows, it drops the flows that are the same as new ones.
    fn flow(&mut self, key: u64) -> &mut Self {
        if self.flows.len() == self.flows.capacity() {
            let oldest = self.clock - CREDIT_MAX;
            self.flows.retain(|_, flow| !flow.is_empty() || flow.tag > oldest);
            // The next sweep comes after as many new flows as are left now.
            self.flows.reserve(self.flows.len());
        }
        self.flows.entry(key).or_insert_with(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request is its name and its cost.
    type Queue = FairQueue<(char, usize)>;

    fn fill(queue: &mut Queue, path: [u64; 3], name: char, cost: usize) {
        (0..1_000).for_each(|_| queue.push(&path, (name, cost)));
    }

    fn serve(queue: &mut Queue, count: usize) -> String {
        let mut names = String::new();
        for _ in 0..count {
            queue.pop(0, &mut |(name, cost)| {
                names.push(name);
                cost
            });
        }
        names
    }

    #[test]
    fn apis_share_equally_then_their_users_and_then_the_connections_of_those() {
        let mut queue = Queue::new();
        for (path, name) in [([0, 0, 0], 'a'), ([1, 0, 1], 'b'), ([1, 1, 2], 'c'), ([1, 1, 3], 'd')]
        {
            fill(&mut queue, path, name, REQUEST_COST);
        }
        let served = serve(&mut queue, 80);
        assert_eq!(['a', 'b', 'c', 'd'].map(|it| served.matches(it).count()), [40, 20, 10, 10]);
    }

    #[test]
    fn shares_are_of_the_cost_and_not_of_the_number() {
        let mut queue = Queue::new();
        fill(&mut queue, [0, 0, 0], 'L', 4 * REQUEST_COST);
        fill(&mut queue, [0, 0, 1], 's', REQUEST_COST);
        assert_eq!(serve(&mut queue, 10), "LssssLssss");
    }

    #[test]
    fn a_turn_serves_several_requests_of_one_connection_and_is_charged_for_all() {
        let (mut queue, mut names) = (Queue::new(), String::new());
        fill(&mut queue, [0, 0, 0], 'L', 6 * REQUEST_COST);
        fill(&mut queue, [0, 0, 1], 's', REQUEST_COST);
        for _ in 0..6 {
            queue.pop(2 * REQUEST_COST, &mut |(name, cost)| {
                names.push(name);
                cost
            });
        }
        assert_eq!(names, "LssssssLssssss");
    }

    #[test]
    fn large_requests_do_not_starve_among_many_connections_with_small_ones() {
        let mut queue = Queue::new();
        fill(&mut queue, [0, 0, 0], 'L', 1 << 20);
        (1..=500).for_each(|it| fill(&mut queue, [0, 0, it], 's', REQUEST_COST));
        assert_eq!(serve(&mut queue, 20_000).matches('L').count(), 3);
    }

    #[test]
    fn a_client_is_light_while_it_sends_less_than_its_share() {
        let (mut queue, flood, quiet) = (Queue::new(), [0, 0, 0], [0, 0, 1]);
        fill(&mut queue, flood, 'f', REQUEST_COST);
        let passed = |queue: &mut Queue, path: [u64; 3]| {
            (0..100).take_while(|_| queue.pass_if_light(&path, REQUEST_COST)).count()
        };
        assert_eq!([flood, quiet, quiet].map(|it| passed(&mut queue, it)), [0, 32, 0]);
        serve(&mut queue, 5);
        assert_eq!(passed(&mut queue, quiet), 5);
    }

    #[test]
    fn a_flood_of_many_connections_with_one_request_each_is_not_light() {
        let mut queue = Queue::new();
        (0..100).for_each(|it| queue.push(&[0, 0, it], ('f', REQUEST_COST)));
        serve(&mut queue, 50);
        assert!((0..50).all(|it| !queue.pass_if_light(&[0, 0, it], REQUEST_COST)));
        assert!(queue.pass_if_light(&[0, 0, 100], REQUEST_COST));
    }

    #[test]
    fn a_stream_of_new_connections_starves_no_other_and_is_forgotten() {
        let (mut queue, mut served) = (Queue::new(), String::new());
        fill(&mut queue, [0, 0, 0], 'o', REQUEST_COST);
        for connection in 1..=1_000 {
            queue.push(&[0, 0, connection], ('n', REQUEST_COST));
            served += &serve(&mut queue, 1 + connection as usize % 2);
        }
        assert!(served.matches('o').count() >= 500);
        assert!(queue.flows[&0].flows[&0].flows.len() < 500);
    }
}
