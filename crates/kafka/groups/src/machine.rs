//! The store as a data model.

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, RequestId};
use quorate_engine::AnyEngine;
use quorate_kafka_catalog::TopicDirectory;
use quorate_multiraft::backup::Description;
use quorate_multiraft::directory::{Directory, Kind, ShardEntry};
use quorate_multiraft::model::{
    Codec, Committed, EngineError, StateMachine, Stop, Table, TableState,
};
use quorate_multiraft::router::Access;
use quorate_multiraft::{Model, Opened, Shards};
use quorate_raft::Raft;

use crate::entry::{self, Entry};
use crate::limits::{EARLIER_MEMBERS_MAX, GROUP_BYTES_MAX};
use crate::store::Store;
use crate::transactions::Ticket;
use crate::{Command, Reply, Request};

const NEWER_FORMAT: &str =
    "this version does not know the format of a Kafka coordinator's data; upgrade the node";

/// The state of one replica.
pub struct GroupState {
    pub(crate) store: Store,
}

/// A request, as the node that was asked keeps it.
pub struct Client {
    pub(crate) id: RequestId,
    pub(crate) shard: u32,
}

impl GroupState {
    /// Answers a read from this replica, which may be behind.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn read(&self, request: &Request) -> Result<Reply, EngineError> {
        match crate::limits::check(request) {
            Ok(()) => self.store.read(request),
            Err(refusal) => Ok(Reply::Refused(refusal)),
        }
    }

    /// Whether a transaction is its producer's newest, and is decided to commit. Earlier ones have reached all participants.
    pub fn has_committed(&self, ticket: Ticket) -> bool {
        self.store.ids.has_committed(ticket)
    }

    /// Applies the payload of an entry.
    pub(crate) fn apply_payload(&mut self, payload: &Bytes) -> Result<Reply, Stop> {
        let unknown = || Stop::Unknown(NEWER_FORMAT.into());
        let Entry { command, timeout, group, now_ms, cluster_ms, members_max } =
            entry::decode(payload).ok_or_else(unknown)?;
        self.store.members_max = members_max.map_or(EARLIER_MEMBERS_MAX, |it| it as usize);
        let plan = self.store.plan_journal(cluster_ms)?;
        let reply = match (command, timeout) {
            (Some(command), None) => {
                self.store.at(now_ms, |store| store.execute(Request::new(group, command)))?
            }
            (None, Some(timeout)) => {
                Reply::Done(self.store.at(now_ms, |store| store.time_out(&group, timeout))?)
            }
            _ => return Err(unknown()),
        };
        self.store.write_journal(plan);
        Ok(reply)
    }
}

impl StateMachine for GroupState {
    type Query = Request;
    type Reply = Reply;

    fn apply(&mut self, entry: Committed<'_>) -> Result<Reply, Stop> {
        self.apply_payload(&entry.payload)
    }

    fn query(&mut self, request: &Request, _: &Raft) -> Result<Reply, EngineError> {
        self.read(request)
    }

    fn describe(&self) -> Description {
        Description { keys: self.store.groups.len() as u64, ..Description::default() }
    }

    /// The state may be old, and its generations could come again. Without its members, no earlier membership counts.
    fn restored(&mut self, _: &ShardEntry, last_token: u64) -> Result<(), EngineError> {
        self.store.dismiss_all();
        self.store.retire_producers();
        self.store.restore_journal(last_token);
        Ok(())
    }
}

impl TableState for GroupState {
    const VALUE_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX;

    fn table(&self) -> &Table {
        &self.store.table
    }

    fn table_mut(&mut self) -> &mut Table {
        &mut self.store.table
    }

    fn reload(&mut self) -> Result<(), Stop> {
        self.store.load()
    }
}

impl Model for GroupState {
    const KIND: Kind = Kind::COORDINATORS;
    /// A deposed leader hears no heartbeats, so its timeouts must not count.
    const BINDS_TO_TERM: bool = true;
    const COMMAND: Codec<Request> =
        Codec { encode: entry::encode_request, decode: entry::decode_request };
    const REPLY: Codec<Reply> = Codec { encode: entry::encode_reply, decode: entry::decode_reply };

    type Volume = AnyEngine;
    type Options = Mutants;
    type Command = Request;
    type Caller = Client;
    type Purpose = ();

    fn open(engine: AnyEngine, mutants: &Mutants) -> Opened<Self> {
        let mut store = Store::new(engine, *mutants);
        let stop = store.load().err();
        Opened { state: GroupState { store }, stop }
    }

    fn close(self) -> AnyEngine {
        self.store.table.into_engine()
    }

    fn access(request: &Request) -> Access {
        match &request.command {
            Command::Beat(beat) if beat.version.is_some() => Access::Write,
            Command::Join(_)
            | Command::Sync(_)
            | Command::Leave(_)
            | Command::Commit(_)
            | Command::DeleteOffsets(_)
            | Command::Delete(())
            | Command::Retract(_)
            | Command::Init(_)
            | Command::Enlist(_)
            | Command::End(_)
            | Command::Complete(_)
            | Command::Stage(_)
            | Command::Settle(_)
            | Command::Recall(_)
            | Command::Confirm(_)
            | Command::Hold(_) => Access::Write,
            Command::Heartbeat(_)
            | Command::Beat(_)
            | Command::Survey(_)
            | Command::AwaitJoin(_)
            | Command::AwaitAssignment(_)
            | Command::Fetch(_)
            | Command::Describe(())
            | Command::List(())
            | Command::ReadJournal(_)
            | Command::Verify(_)
            | Command::Inquire(_)
            | Command::DescribeTransaction(())
            | Command::ListTransactions(()) => Access::Read,
        }
    }

    fn locate(client: &Client, directory: &Directory, _: &Shards) -> Option<GroupId> {
        Some(directory.coordinators().get(client.shard as usize)?.group())
    }
}
