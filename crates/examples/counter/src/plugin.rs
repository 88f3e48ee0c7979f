//! The counters in a server: the calls `create`, `add` and `read` below `/keyspaces/counters/`.

use std::sync::Arc;

use quorate_admin::command::CommandError;
use quorate_admin::keyspace::{KeyspaceAdmin, KeyspaceCall, Replying};
use quorate_multiraft::Model;
use quorate_multiraft::directory::Kind;
use quorate_plugin::{KeyspacePlugin, NodeParts, PluginHost};
use quorate_root::error::Error;
use quorate_root::levels;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::NAME;
use crate::hosting::Add;
use crate::model::Counter;

struct CounterPlugin;

#[derive(Debug)]
struct CounterAdmin {
    event_loops: u32,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Request {
    shards: u32,
    counter: usize,
    amount: u64,
}

pub(crate) fn new() -> Box<dyn KeyspacePlugin> {
    Box::new(CounterPlugin)
}

impl KeyspacePlugin for CounterPlugin {
    fn start(&mut self, node: &PluginHost, parts: &mut NodeParts) {
        parts.admins.push(Arc::new(CounterAdmin { event_loops: node.event_loops }));
    }
}

impl KeyspaceAdmin for CounterAdmin {
    fn kind_name(&self, kind: Kind) -> Option<&'static str> {
        (kind == Counter::KIND).then_some(NAME)
    }

    fn answer<'a>(&'a self, call: &'a KeyspaceCall<'_>) -> Option<Replying<'a>> {
        (call.keyspace == NAME).then(|| Box::pin(self.reply(call)) as Replying<'a>)
    }
}

impl CounterAdmin {
    async fn reply(&self, call: &KeyspaceCall<'_>) -> Result<Value, CommandError> {
        let (Request { shards, counter, amount }, node) = (call.parse()?, call.node);
        let add = match call.name {
            "create" => {
                let keyspace = (NAME, Counter::KIND);
                node.create_keyspace(keyspace, shards, levels::LEVEL, self.event_loops).await?;
                return Ok(json!({ "shards": shards }));
            }
            "add" => Add { counter, amount },
            "read" => Add { counter, amount: 0 },
            _ => return Err(CommandError::Missing("the calls are create, add and read".into())),
        };
        let event_loop = node.loop_of_partition(NAME, counter).await?;
        let value = node.call_loop(event_loop, add).await?.map_err(Error::from)?;
        Ok(json!({ "value": value }))
    }
}
