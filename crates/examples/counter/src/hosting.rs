//! The counters in an event loop.

use quorate_core::Mutants;
use quorate_hosting::{
    CallTable, Config, Durable, Found, KeyspaceHost, KeyspaceSpec, OfflineModel, Shards, Step,
};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::model::Table;
use quorate_multiraft::{Context, Failure, Model, TypedShards};

use crate::model::{Caller, Counter};

quorate_duties::calls! {
    /// Adds to a counter, and returns the new value.
    Add {
        /// The number of the counter's shard.
        counter: usize,
        /// 0 only reads.
        amount: u64,
    } -> Result<u64, Failure>;
}

#[derive(Debug)]
pub(crate) struct CounterSpec;

struct CounterHost(TypedShards<Counter>);

impl KeyspaceSpec for CounterSpec {
    fn kind(&self) -> Kind {
        Counter::KIND
    }

    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        _: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost> {
        let engines = found.engines.clone();
        Box::new(CounterHost(TypedShards::new(config.of_shards(), Mutants::NONE, engines)))
    }

    fn register(&self, calls: &mut CallTable) {
        calls.of::<CounterHost>().on(|CounterHost(shards), Add { counter, amount }, step| {
            let timeout = shards.config().raft.request_timeout;
            shards.send(Caller { id: step.id, counter }, amount, timeout, &mut step.cx);
            None
        });
    }

    fn offline(&self) -> Option<OfflineModel> {
        Some(OfflineModel::of::<Counter>())
    }
}

impl KeyspaceHost for CounterHost {
    fn shards(&self) -> Option<&Shards> {
        Some(&self.0)
    }

    fn shards_mut(&mut self) -> Option<&mut Shards> {
        Some(&mut self.0)
    }

    fn advance(&mut self, step: &mut Step<'_>) {
        while let Some((caller, reply)) = self.0.run(Table::bootstrap, |_| (), &mut step.cx) {
            step.answers.give::<Add>(caller.id, reply);
        }
    }

    fn close(self: Box<Self>, volumes: &mut Durable) {
        volumes.engines.extend(self.0.into_volumes());
    }
}
