//! Writes of new keys by many clients, at a steady rate or as fast as possible.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_client::proto::etcdserverpb::PutRequest;
use quorate_client::{Client, ClientError, Options};
use quorate_command::endpoints::Nodes;
use quorate_command::error::CliError;

/// How many clients share a connection and a login.
const CLIENTS_PER_CONNECTION: usize = 20;

/// What is written.
#[derive(Debug)]
pub struct NewKeys {
    /// What all keys begin with.
    pub prefix: String,
    /// The length of a key without its prefix.
    pub key_bytes: usize,
    /// The length of a value.
    pub value_bytes: usize,
    /// How many keys.
    pub count: u64,
    /// How many a second; none is as many as possible.
    pub per_second: Option<u64>,
    /// How many writes are in flight at most.
    pub clients: usize,
    /// How many writes were begun.
    pub begun: AtomicU64,
}

/// The result of a load. Times are in seconds.
#[derive(Clone, Debug, Default)]
pub struct WriteFigures {
    /// Successful writes a second.
    pub per_second: f64,
    /// The time of the slowest write.
    pub slowest: f64,
    /// The standard deviation of the times.
    pub deviation: f64,
    /// How often each error was met.
    pub errors: BTreeMap<String, u64>,
}

/// What one client has measured.
#[derive(Default)]
struct Tally {
    writes: u64,
    slowest: f64,
    sum: f64,
    sum_of_squares: f64,
    errors: BTreeMap<String, u64>,
}

impl Tally {
    fn add(&mut self, took: Duration, outcome: Result<(), ClientError>) {
        if let Err(error) = outcome {
            *self.errors.entry(error.to_string()).or_default() += 1;
            return;
        }
        let seconds = took.as_secs_f64();
        self.writes += 1;
        self.slowest = self.slowest.max(seconds);
        self.sum += seconds;
        self.sum_of_squares += seconds * seconds;
    }

    fn join(mut self, other: Tally) -> Tally {
        self.writes += other.writes;
        self.slowest = self.slowest.max(other.slowest);
        self.sum += other.sum;
        self.sum_of_squares += other.sum_of_squares;
        for (error, count) in other.errors {
            *self.errors.entry(error).or_default() += count;
        }
        self
    }

    fn outcome(self, took: Duration) -> WriteFigures {
        let writes = self.writes.max(1) as f64;
        let mean = self.sum / writes;
        WriteFigures {
            per_second: self.writes as f64 / took.as_secs_f64(),
            slowest: self.slowest,
            deviation: (self.sum_of_squares / writes - mean * mean).max(0.0).sqrt(),
            errors: self.errors,
        }
    }
}

impl NewKeys {
    /// How many writes have begun.
    pub fn written(&self) -> u64 {
        self.begun.load(Ordering::Relaxed).min(self.count)
    }

    /// Writes all keys.
    pub async fn run(&self, nodes: &Nodes, options: Options) -> Result<WriteFigures, CliError> {
        let connections = self.clients.div_ceil(CLIENTS_PER_CONNECTION);
        let connections = (0..connections).map(|_| nodes.client_of(&nodes.endpoints, options));
        let connections = connections.collect::<Result<Vec<_>, _>>()?;
        let (value, seed) = (Bytes::from(vec![0; self.value_bytes]), Arc::new(RandomState::new()));
        let began = Instant::now();
        let clients = (0..self.clients)
            .map(|at| self.write(&connections[at / CLIENTS_PER_CONNECTION], &value, &seed, began));
        let tallies = join_all(clients).await;
        Ok(tallies.into_iter().fold(Tally::default(), Tally::join).outcome(began.elapsed()))
    }

    /// Writes one key after the other, each when it is due, until all are written.
    async fn write(
        &self,
        client: &Client,
        value: &Bytes,
        seed: &RandomState,
        began: Instant,
    ) -> Tally {
        let mut tally = Tally::default();
        loop {
            let number = self.begun.fetch_add(1, Ordering::Relaxed);
            if number >= self.count {
                return tally;
            }
            if let Some(per_second) = self.per_second {
                let due = Duration::from_secs_f64(number as f64 / per_second as f64);
                tokio::time::sleep_until((began + due).into()).await;
            }
            let request = PutRequest {
                key: self.key(seed.hash_one(number)).into(),
                value: value.clone(),
                ..PutRequest::default()
            };
            let sent = Instant::now();
            let outcome = client.put(request).await.map(|_| ());
            tally.add(sent.elapsed(), outcome);
        }
    }

    /// A key of the right length with this number in it.
    fn key(&self, number: u64) -> String {
        format!("{}{number:016x}{:0<rest$}", self.prefix, "", rest = self.key_bytes - 16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deviation_is_that_of_all_clients_together() {
        let mut one = Tally::default();
        let mut other = Tally::default();
        one.add(Duration::from_secs(1), Ok(()));
        one.add(Duration::from_secs(9), Err(ClientError::NoEndpoints));
        other.add(Duration::from_secs(3), Ok(()));
        let WriteFigures { per_second, slowest, deviation, errors } =
            one.join(other).outcome(Duration::from_secs(4));
        assert_eq!((per_second, slowest, deviation, errors.len()), (0.5, 3.0, 1.0, 1));
    }
}
