//! What clients ask, whatever the API. The events are those that `quorate check history` reads.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use quorate_core::SortedMap;
use quorate_sim::Rng;
use serde_json::{Value, json};

use super::clients::Failure;
use super::nemesis::CLOCK_OFFSET_MS_MAX;
use super::recorder::Ending;
use super::{Api, Options, Workload};

pub(super) const ACCOUNTS: Range<u64> = 0..8;
pub(super) const FIRST_BALANCE: i64 = 100;
pub(super) const LOGS: u64 = 4;
/// The time to live of a lock.
pub(super) const LOCK_TTL_MS: u64 = 10_000;

/// How long a client relies on its lock: a clock may jump from one extreme to the other meanwhile.
const LOCK_TRUSTED_MS: u64 = LOCK_TTL_MS - 2 * CLOCK_OFFSET_MS_MAX;
const LOCKS: u64 = 4;
const WATCHED_KEYS: u64 = 8;
/// How many registers or lists are in use at a time.
const KEYS: u64 = 6;
/// After so many requests one register, or one list, gives way to a new one. That keeps the history quick to check.
const REQUESTS_PER_REGISTER: u64 = 100;
const REQUESTS_PER_LIST: u64 = 30;
const STEPS_MAX: u64 = 4;
/// Each epoch of a long run has its own registers, which begin at a multiple of this.
const KEYS_PER_EPOCH: u64 = 1_000_000;

/// One request. Every value that is written is a new number.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Read {
        key: u64,
    },
    Write {
        key: u64,
        value: u64,
    },
    Cas {
        key: u64,
        old: u64,
        new: u64,
    },
    /// Each step has a key, and the element that it appends unless it reads.
    Txn(Vec<(u64, Option<u64>)>),
    /// Creates the accounts unless they exist. It is no part of the history.
    OpenAccounts,
    Balances,
    Transfer {
        from: u64,
        to: u64,
        amount: i64,
    },
    Acquire {
        lock: u64,
        owner: u64,
    },
    Release {
        lock: u64,
        owner: u64,
    },
    Enqueue(u64),
    Dequeue,
    /// Reads what is left in the queue.
    Drain,
    /// Creates the topic of this log unless it exists. It is no part of the history.
    CreateTopic {
        log: u64,
        replicas: usize,
    },
    /// Deletes the topic of this log if it exists. It is no part of the history.
    DeleteTopic {
        log: u64,
    },
    Send {
        log: u64,
        message: u64,
    },
    Poll {
        log: u64,
        from: u64,
    },
    /// Writes one value to several keys, in one revision.
    Put {
        keys: Vec<u64>,
        value: u64,
    },
    Delete {
        key: u64,
    },
    /// Watches all keys for a moment.
    Watch {
        from: u64,
    },
    /// Reads all keys at every revision.
    Changes,
}

/// What all clients of one API share.
pub(super) struct Shared {
    workload: Workload,
    api: Api,
    nodes: usize,
    /// The epoch of a long run, or else 0.
    epoch: u64,
    numbers: Cell<u64>,
    requests: Cell<u64>,
    /// The value that was last seen in each register that is in use.
    seen: RefCell<SortedMap<u64, u64>>,
}

/// What one client does.
pub(super) struct Script<'a> {
    shared: &'a Shared,
    rng: Rng,
    /// The release of the lock that it may hold.
    release: Option<Request>,
    /// Where its next watch begins, or its next poll of each log.
    positions: [u64; LOGS as usize],
}

impl Request {
    /// Its name in the history.
    pub(super) fn function(&self) -> &'static str {
        self.event().0
    }

    /// The function and the value of its invocation.
    pub(super) fn event(&self) -> (&'static str, Value) {
        match self {
            Request::Read { key } => ("read", json!([key, null])),
            Request::Write { key, value } => ("write", json!([key, value])),
            Request::Cas { key, old, new } => ("cas", json!([key, [old, new]])),
            Request::Txn(steps) => {
                let name = |element: &Option<u64>| if element.is_some() { "append" } else { "r" };
                (
                    "txn",
                    steps
                        .iter()
                        .map(|(key, element)| json!([name(element), key, element]))
                        .collect(),
                )
            }
            Request::OpenAccounts => ("open-accounts", Value::Null),
            Request::Balances => ("read", Value::Null),
            Request::Transfer { from, to, amount } => {
                ("transfer", json!({ "from": from, "to": to, "amount": amount }))
            }
            Request::Acquire { lock, .. } => {
                ("acquire", json!({ "lock": lock, "ttl_ms": LOCK_TRUSTED_MS }))
            }
            Request::Release { lock, .. } => ("release", json!({ "lock": lock })),
            Request::Enqueue(element) => ("enqueue", json!(element)),
            Request::Dequeue => ("dequeue", Value::Null),
            Request::Drain => ("drain", Value::Null),
            Request::CreateTopic { .. } => ("create-topic", Value::Null),
            Request::DeleteTopic { .. } => ("delete-topic", Value::Null),
            Request::Send { log, message } => ("send", json!({ "log": log, "message": message })),
            Request::Poll { log, from } => ("poll", json!({ "log": log, "from": from })),
            Request::Put { keys, value } => {
                let keys = Vec::from_iter(keys.iter().map(|it| key_name(*it)));
                ("put", json!({ "keys": keys, "value": value.to_string() }))
            }
            Request::Delete { key } => ("delete", json!(key_name(*key))),
            Request::Watch { from } => ("watch", json!({ "from": from })),
            Request::Changes => ("changes", Value::Null),
        }
    }

    pub(super) fn is_recorded(&self) -> bool {
        !matches!(
            self,
            Request::OpenAccounts | Request::CreateTopic { .. } | Request::DeleteTopic { .. }
        )
    }

    /// Whether it changes nothing, so that it has not happened unless it was answered.
    pub(super) fn is_read(&self) -> bool {
        use Request::{Balances, Changes, Drain, Poll, Read, Txn, Watch};
        match self {
            Txn(steps) => steps.iter().all(|(_, element)| element.is_none()),
            _ => matches!(
                self,
                Read { .. } | Balances | Drain | Poll { .. } | Watch { .. } | Changes
            ),
        }
    }

    /// The number that a write of a register, or a send, stores.
    pub(super) fn written(&self) -> Option<u64> {
        match *self {
            Request::Write { value, .. }
            | Request::Cas { new: value, .. }
            | Request::Send { message: value, .. } => Some(value),
            _ => None,
        }
    }

    /// The request that goes on reading after this answer, if there is more.
    pub(super) fn continued(&self, answer: &Value) -> Option<Request> {
        let Request::Poll { log, .. } = *self else { return None };
        Some(Request::Poll { log, from: after(&answer["records"])? })
    }
}

impl Shared {
    pub(super) fn new(options: &Options, api: Api, epoch: u64) -> Self {
        let (workload, nodes) = (options.workload_of(api), options.nodes);
        let (numbers, requests, seen) = Default::default();
        Shared { workload, api, nodes, epoch, numbers, requests, seen }
    }

    /// What is done before the first fault.
    pub(super) fn first_requests(&self) -> Vec<Request> {
        match (self.workload, self.api) {
            (Workload::Bank, _) => vec![Request::OpenAccounts, Request::Balances],
            (_, Api::Kafka) => {
                let (log, replicas) = (self.first_log(), self.nodes.min(3));
                let mut requests = vec![Request::CreateTopic { log, replicas }];
                // An answered poll shows that the partition has a leader, so that the load begins without errors.
                requests.append(&mut self.last_requests());
                requests
            }
            _ => Vec::new(),
        }
    }

    /// The reads of all that was written, which show a lost write.
    pub(super) fn last_requests(&self) -> Vec<Request> {
        let keys = |requests_per_key| 0..self.requests.get() / requests_per_key + KEYS;
        match (self.workload, self.api) {
            (Workload::Register, _) => keys(REQUESTS_PER_REGISTER)
                .map(|key| Request::Read { key: self.first_key() + key })
                .collect(),
            (Workload::ListAppend, _) => {
                let reads = Vec::from_iter(keys(REQUESTS_PER_LIST).map(|key| (key, None)));
                reads.chunks(16).map(|steps| Request::Txn(steps.into())).collect()
            }
            (Workload::Bank, _) => vec![Request::Balances],
            (Workload::Watch, _) => vec![Request::Changes],
            (Workload::Lock, _) => Vec::new(),
            (Workload::Queue, Api::Kafka) => (0..LOGS)
                .map(|log| Request::Poll { log: self.first_log() + log, from: 0 })
                .collect(),
            (Workload::Queue, _) => vec![Request::Drain],
        }
    }

    fn first_key(&self) -> u64 {
        self.epoch * KEYS_PER_EPOCH
    }

    /// Each epoch has its own topic, whose partitions are the logs from this one on.
    fn first_log(&self) -> u64 {
        self.epoch * LOGS
    }

    fn new_number(&self) -> u64 {
        self.numbers.update(|number| number + 1);
        self.numbers.get()
    }
}

impl<'a> Script<'a> {
    pub(super) fn new(shared: &'a Shared, rng: Rng) -> Self {
        Script { shared, rng, release: None, positions: Default::default() }
    }

    /// The time until its next request: `interval` on average.
    pub(super) fn pause(&mut self, interval: Duration) -> Duration {
        interval.mul_f64(self.rng.below(2_001) as f64 / 1e3)
    }

    pub(super) fn draw(&mut self) -> Request {
        let Script { shared, rng, .. } = self;
        let count = shared.requests.replace(shared.requests.get() + 1);
        let choice = rng.below(10);
        match (shared.workload, shared.api) {
            (Workload::Register, _) => {
                let key = shared.first_key() + count / REQUESTS_PER_REGISTER + rng.below(KEYS);
                match (choice, shared.seen.borrow().get(&key)) {
                    (..5, _) => Request::Read { key },
                    (..7, Some(&old)) => Request::Cas { key, old, new: shared.new_number() },
                    _ => Request::Write { key, value: shared.new_number() },
                }
            }
            (Workload::ListAppend, _) => {
                let (first, steps) = (count / REQUESTS_PER_LIST, 1 + rng.below(STEPS_MAX));
                let step =
                    |_| (first + rng.below(KEYS), (rng.below(2) == 0).then(|| shared.new_number()));
                Request::Txn((0..steps).map(step).collect())
            }
            (Workload::Bank, _) if choice < 4 => Request::Balances,
            (Workload::Bank, _) => {
                let from = rng.within(ACCOUNTS);
                let to = (from + rng.within(1..ACCOUNTS.end)) % ACCOUNTS.end;
                Request::Transfer { from, to, amount: rng.within(1..30) as i64 }
            }
            (Workload::Watch, _) => match choice {
                ..2 => Request::Watch { from: self.positions[0].max(1) },
                2 => Request::Delete { key: rng.below(WATCHED_KEYS) },
                _ => {
                    let mut keys = vec![rng.below(WATCHED_KEYS), rng.below(WATCHED_KEYS)];
                    // A watch reports them in the order of the request. The judge takes them in the order of the keys.
                    keys.sort_by_key(|key| key_name(*key));
                    keys.dedup();
                    Request::Put { keys, value: shared.new_number() }
                }
            },
            (Workload::Lock, _) => self.release.clone().unwrap_or_else(|| Request::Acquire {
                lock: rng.below(LOCKS),
                owner: shared.new_number(),
            }),
            (Workload::Queue, Api::Kafka) => match shared.first_log() + rng.below(LOGS) {
                log if choice < 6 => Request::Send { log, message: shared.new_number() },
                log => Request::Poll { log, from: self.positions[(log % LOGS) as usize] },
            },
            (Workload::Queue, _) if choice < 5 => Request::Enqueue(shared.new_number()),
            (Workload::Queue, _) => Request::Dequeue,
        }
    }

    /// Takes note of how a request has ended.
    pub(super) fn learn(&mut self, request: &Request, outcome: Result<&Value, &Failure>) {
        match (request, outcome) {
            (&Request::Write { key, value } | &Request::Cas { key, new: value, .. }, Ok(_)) => {
                let mut seen = self.shared.seen.borrow_mut();
                seen.insert(key, value);
                seen.retain(|old, _| old + KEYS > key);
            }
            (
                Request::Acquire { .. },
                Err(Failure { ending: Ending::Failed | Ending::Unmatched, .. }),
            )
            | (Request::Release { .. }, Ok(_)) => self.release = None,
            (&Request::Acquire { lock, owner }, _) => {
                self.release = Some(Request::Release { lock, owner })
            }
            (Request::Poll { log, .. }, Ok(answer)) => {
                self.advance(*log, after(&answer["records"]))
            }
            (Request::Watch { .. }, Ok(answer)) => {
                let last = answer["responses"].as_array().and_then(|it| it.last());
                self.advance(0, last.and_then(after));
            }
            _ => {}
        }
    }

    fn advance(&mut self, log: u64, to: Option<u64>) {
        let position = &mut self.positions[(log % LOGS) as usize];
        *position = to.unwrap_or(*position);
    }
}

/// The key for a number. Its first letter takes turns, so that neighbours are in different shards of etcd's keyspace.
pub(super) fn key_name(number: u64) -> String {
    format!("{}/{number:09}", ["A", "m", "K", "w"][number as usize % 4])
}

/// The topic that has a log, and the log's partition there.
pub(super) fn partition_of(log: u64) -> (String, i32) {
    (format!("torture-{}", log / LOGS), (log % LOGS) as i32)
}

/// The position after the last of these records or changes, each of which begins with its own.
fn after(items: &Value) -> Option<u64> {
    items.as_array()?.last()?[0].as_u64()?.checked_add(1)
}
