//! Clients that use each recipe and cache until they are told to stop, and record what they see.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_check::ClientId;
use quorate_check::register::{RegisterInput, RegisterOutput};
use quorate_client::{
    CacheOptions, Client, ClientError, Guard, Outcome, PrefixCache, RedisClient, Session,
};
use tokio::time::{sleep, timeout};

use super::checks::{Access, Registers, Stage, Tenure};
use super::{LONG, fenced, put};

pub(super) const PERMITS: u32 = 2;
pub(super) const PARTICIPANTS: u32 = 3;
/// They are spread over the slots.
const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];
/// Between two steps of a client, so that the workloads leave CPU time to the nodes.
const PACE: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Records {
    /// How many rounds each workload has completed.
    pub(super) progress: BTreeMap<&'static str, u64>,
    pub(super) tenures: BTreeMap<&'static str, Vec<Tenure>>,
    pub(super) observed: Vec<i64>,
    pub(super) stages: Vec<(u64, Stage)>,
    pub(super) accesses: BTreeMap<&'static str, Vec<Access>>,
    pub(super) registers: Registers,
    last_round: Option<u64>,
    /// The key that each cache's writer is at.
    cached_keys: BTreeMap<&'static str, u64>,
}

#[derive(Default)]
pub(super) struct Run {
    records: Mutex<Records>,
    pub(super) is_over: AtomicBool,
    /// Orders events.
    clock: AtomicU64,
}

impl Run {
    pub(super) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("no workload has panicked")
    }

    fn now(&self) -> u64 {
        self.clock.fetch_add(1, SeqCst) + 1
    }

    fn advance(&self, workload: &'static str) {
        *self.records().progress.entry(workload).or_default() += 1;
    }

    async fn goes_on(&self) -> bool {
        sleep(PACE).await;
        !self.is_over.load(SeqCst)
    }
}

async fn session(client: &Client) -> Session {
    loop {
        match client.session(LONG).await {
            Ok(session) => return session,
            Err(_) => sleep(PACE).await,
        }
    }
}

/// Takes the "lock", the "semaphore" or the "election" again and again. Some waits and some guards are dropped.
pub(super) async fn hold(run: Arc<Run>, client: Client, recipe: &'static str) {
    let (session, name) = (session(&client).await, recipe.as_bytes());
    let mut round = 0_u64;
    while run.goes_on().await {
        round += 1;
        if recipe == "election" {
            let leader = session.campaign(name, b"new").await.expect("it leads");
            record_tenure(&run, &client, recipe, leader.guard()).await;
            if let Ok(known) = client.leader(name).await {
                assert_eq!(known.expect("there is a leader").key, leader.guard().key());
            }
            leader.resign().await.expect("it resigns");
            continue;
        }
        let take =
            || if recipe == "lock" { session.lock(name) } else { session.acquire(name, PERMITS) };
        if round.is_multiple_of(3) {
            drop(timeout(Duration::from_millis(round % 20), take()).await);
        }
        let guard = take().await.expect("it holds");
        record_tenure(&run, &client, recipe, &guard).await;
        if round.is_multiple_of(2) {
            guard.release().await.expect("it releases");
        }
    }
}

async fn record_tenure(run: &Run, client: &Client, recipe: &'static str, guard: &Guard) {
    let mut revisions = Vec::new();
    while revisions.len() < 2 {
        if let Ok(answer) = client.txn(fenced(guard.is_held())).await {
            assert!(answer.succeeded, "a holder with a live session has lost its key");
            revisions.push(answer.header.expect("a header").revision);
        }
        sleep(PACE).await;
    }
    let tenure = Tenure { token: guard.token().0, first: revisions[0], last: revisions[1] };
    run.records().tenures.entry(recipe).or_default().push(tenure);
    run.advance(recipe);
}

pub(super) async fn observe(run: Arc<Run>, client: Client) {
    let mut observer = client.observer(b"election");
    while run.goes_on().await {
        tokio::select! {
            leader = observer.next() => {
                // On a slow machine no node may answer in time.
                let Ok(leader) = leader else { continue };
                run.records().observed.push(leader.create_revision);
                run.advance("observer");
            }
            () = async { while run.goes_on().await {} } => {}
        }
    }
}

/// Meets the others at one barrier, round after round. Each round has another latecomer.
pub(super) async fn meet(run: Arc<Run>, client: Client, me: u32) {
    let session = session(&client).await;
    for round in 0.. {
        let note = |stage| run.records().stages.push((round, stage));
        let delay = PACE * ((round as u32 + me) % PARTICIPANTS * 2);
        sleep(delay).await;
        note(Stage::Arrives);
        let entered = session.enter(b"barrier", PARTICIPANTS).await.expect("it passes");
        note(Stage::Passed);
        sleep(delay).await;
        if run.is_over.load(SeqCst) {
            run.records().last_round.get_or_insert(round);
        }
        note(Stage::Finishes);
        entered.leave().await.expect("it leaves");
        note(Stage::Left);
        if run.records().last_round == Some(round) {
            return;
        }
        if me == 0 {
            run.advance("barrier");
        }
    }
}

fn number(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |value| String::from_utf8_lossy(value).parse().expect("a number"))
}

/// Reads and writes keys of all shards. A round is complete when each key was written.
pub(super) async fn route(run: Arc<Run>, client: RedisClient, name: &'static str, me: u64) {
    loop {
        for key in 0..KEYS.len() {
            loop {
                if !run.goes_on().await {
                    return;
                }
                let value = Some(run.now()).filter(|value| !value.is_multiple_of(8)).unwrap_or(0);
                let is_written = operate(&run, &client, me, key, RegisterInput::Write(value)).await;
                operate(&run, &client, me, key, RegisterInput::Read).await;
                if is_written {
                    break;
                }
            }
        }
        run.advance(name);
    }
}

async fn operate(
    run: &Run,
    client: &RedisClient,
    me: u64,
    key: usize,
    input: RegisterInput,
) -> bool {
    let operation = run.records().registers.invoke(ClientId(me), (key, input), run.now());
    let answer = match input {
        RegisterInput::Write(0) => client.delete(KEYS[key]).await.map(|_| RegisterOutput::Written),
        RegisterInput::Write(value) => {
            let written = client.put(KEYS[key], value.to_string().as_bytes()).await;
            written.map(|()| RegisterOutput::Written)
        }
        _ => {
            client.get(KEYS[key]).await.map(|it| RegisterOutput::Value(Some(number(it.as_deref()))))
        }
    };
    let history = &mut run.records().registers;
    match &answer {
        Ok(output) => history.complete(operation, *output, run.now()),
        Err(error) if error.outcome() == Outcome::DidNotHappen => history.refused(operation),
        Err(_) => history.unknown(operation),
    }
    answer.is_ok()
}

/// A client with a cache.
#[derive(Clone)]
pub(super) enum Cached {
    Etcd(Client, PrefixCache),
    Redis(RedisClient),
}

impl Cached {
    pub(super) async fn etcd(client: Client, options: CacheOptions) -> Self {
        loop {
            match client.cache(b"cached/", options).await {
                Ok(cache) => return Cached::Etcd(client, cache),
                Err(_) => sleep(PACE).await,
            }
        }
    }

    pub(super) fn name(&self) -> &'static str {
        if matches!(self, Cached::Etcd(..)) { "etcd cache" } else { "Redis cache" }
    }

    pub(super) fn stats(&self) -> quorate_client::CacheStats {
        match self {
            Cached::Etcd(_, cache) => cache.stats(),
            Cached::Redis(client) => client.cache_stats(),
        }
    }

    pub(super) async fn get(&self, key: u64) -> Result<u64, ClientError> {
        let key = format!("cached/{key}");
        let value = match self {
            Cached::Etcd(_, cache) => cache.get(key.as_bytes()).await?.map(|kv| kv.value),
            Cached::Redis(client) => client.get(key.as_bytes()).await?,
        };
        Ok(number(value.as_deref()))
    }

    pub(super) async fn put(&self, key: u64, value: u64) -> Result<(), ClientError> {
        let (key, value) = (format!("cached/{key}"), value.to_string());
        match self {
            Cached::Etcd(client, _) => client.put(put(&key, &value)).await.map(drop),
            Cached::Redis(client) => client.put(key.as_bytes(), value.as_bytes()).await,
        }
    }
}

async fn read(run: &Run, caches: &[Cached; 2], cache: usize, key: u64) -> Option<u64> {
    let began = run.now();
    let value = caches[cache].get(key).await.ok()?;
    let access = Access { cache, key, value, is_write: false, began, ended: run.now() };
    run.records().accesses.entry(caches[0].name()).or_default().push(access);
    Some(value)
}

/// Writes rising values through the first cache. A round is complete when the second cache has the last one.
pub(super) async fn write_cached(run: Arc<Run>, caches: [Cached; 2]) {
    let (name, mut key) = (caches[0].name(), 0);
    while run.goes_on().await {
        let mut written = Vec::new();
        while written.len() < 3 {
            let value = run.now();
            match caches[0].put(key, value).await {
                Ok(()) => {
                    let (began, ended) = (value, run.now());
                    let access = Access { cache: 0, key, value, is_write: true, began, ended };
                    run.records().accesses.entry(name).or_default().push(access);
                    written.push(value);
                    read(&run, &caches, 0, key).await;
                }
                // It could land after a later write, and then the key itself would go back.
                Err(error) if error.outcome() == Outcome::MayHaveHappened => {
                    key += 1;
                    run.records().cached_keys.insert(name, key);
                }
                Err(_) => sleep(PACE).await,
            }
        }
        while read(&run, &caches, 1, key).await != written.last().copied() {
            sleep(PACE).await;
        }
        run.advance(name);
    }
}

pub(super) async fn read_cached(run: Arc<Run>, caches: [Cached; 2], cache: usize) {
    while run.goes_on().await {
        let key = run.records().cached_keys.get(caches[0].name()).copied().unwrap_or(0);
        read(&run, &caches, cache, key).await;
    }
}
