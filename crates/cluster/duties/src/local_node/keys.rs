//! Commands and queries of root's store. An answer that takes long to put together is computed here, beside the event loop.

use std::fmt::Debug;

use futures_util::future::BoxFuture;
use quorate_kv::request::{Command, Query, RangeRequest, RangeResponse, Response, Revision};
use quorate_kv::store::{Changes, Portion};
use quorate_kv::watch::{History, Known, SilentShard, Wanted};
use quorate_root::backup::Backup;
use quorate_root::error::Error;
use quorate_root::long_read::{LongDigest, LongRead};

use super::write_gate::is_write;
use crate::call::CallPayload;
use crate::root_calls::{
    Execute, ExecuteBeyondQuota, GetBackup, GetDigest, GetHistory, GetReservedHistory, ReadStore,
    StoreReply,
};
use crate::store_requests::StoreRequest;
use crate::{LocalNode, boxed};

/// Completes root's answers once the store's keys are in shards.
pub trait KeyShards: Debug + Sync {
    /// Adds the changes in the shards.
    fn history(&self, node: &LocalNode, root: History) -> History;
    /// Reads changes for [`LocalNode::read_changes`], from the first of the `revisions` up to the last.
    fn changes(
        &self,
        node: &LocalNode,
        revisions: (Revision, Revision),
        portion: Portion,
        wanted: Wanted<'_>,
    ) -> Result<Changes, Error>;
    /// Adds the keys in the shards.
    fn backup(&self, node: &LocalNode, root: Backup) -> Backup;
    /// Makes the digest cover the keys in the shards.
    fn digest(&self, node: &LocalNode, root: LongDigest) -> LongDigest;
    /// The shards that do not give their changes.
    fn silent<'a>(&self, node: &'a LocalNode) -> BoxFuture<'a, Option<Vec<SilentShard>>>;
    /// The read that the shards have handed back in this reply to a query.
    fn long_read(&self, node: &LocalNode, reply: CallPayload) -> Option<LongRead>;
}

/// The answer to a read of a range.
pub enum Ranged {
    /// The node has answered.
    Answer {
        /// The replica's term.
        term: u64,
        /// The answer.
        range: RangeResponse,
    },
    /// The read takes long. The caller executes it, in pieces.
    Long(LongRead),
}

impl LocalNode {
    /// Lets this node and all its clones read keys that are in shards.
    pub fn set_key_shards(&self, shards: &'static dyn KeyShards) {
        self.shared.key_shards.get_or_init(|| shards);
    }

    /// Sends a command now, so that the future need not hold it. The result is the replica's term with the answer.
    ///
    /// # Errors
    /// Also [`Error::NoSpace`] if the command grows data and the disk is full. The event loop does not see the log's disk.
    /// [`Error::Fenced`] if it is a write, and the [gate](crate::WriteGate) is closed.
    pub fn command(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<(u64, Response), Error>> {
        // The rest of the log's disk is for requests in flight, and for commands that make room.
        let is_refused = quorate_root::takes_room(&command) && self.is_disk_full_for_root();
        let is_write = is_write(&command);
        let is_fenced = is_write && self.write_gate().is_closed();
        let reply = (!is_refused && !is_fenced).then(|| self.call(Execute(command)));
        async move {
            let reply = reply.ok_or(if is_fenced { Error::Fenced } else { Error::NoSpace })?;
            let long = match reply.await? {
                StoreReply::Done { term, response } => {
                    return self.write_gate().acknowledge(is_write, Ok((term, response)));
                }
                answer => boxed(|| self.finish_long_command(answer)),
            };
            let outcome = long.await;
            self.write_gate().acknowledge(is_write, outcome)
        }
    }

    /// Executes a command that takes room, also in a store over its quota. The caller bounds what such commands add.
    ///
    /// # Errors
    /// As [`LocalNode::command`].
    pub async fn command_beyond_quota(&self, command: Command) -> Result<Response, Error> {
        if self.write_gate().is_closed() {
            return Err(Error::Fenced);
        } else if self.is_disk_full_for_root() {
            return Err(Error::NoSpace);
        }
        let answer = self.call(ExecuteBeyondQuota(command)).await?;
        let outcome = boxed(|| self.finish_long_command(answer)).await;
        Ok(self.write_gate().acknowledge(true, outcome)?.1)
    }

    /// As [`LocalNode::command`], with the response that the request's type names.
    pub async fn execute<R: StoreRequest<Command>>(
        &self,
        request: R,
    ) -> Result<(u64, R::Response), Error> {
        R::typed(self.command(request.untyped()).await?)
    }

    /// As [`LocalNode::query`], with the response that the request's type names.
    pub async fn ask<R: StoreRequest<Query>>(
        &self,
        request: R,
        serializable: bool,
    ) -> Result<(u64, R::Response), Error> {
        R::typed(self.query(request.untyped(), serializable).await?)
    }

    /// Sends a command now, without the check of the disk. The replica's term and the answer may be awaited later.
    pub fn post(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<(u64, Response), Error>> + use<> {
        let (node, is_write) = (self.clone(), is_write(&command));
        let is_fenced = is_write && self.write_gate().is_closed();
        let reply = (!is_fenced).then(|| self.call(Execute(command)));
        async move {
            let outcome = match reply.ok_or(Error::Fenced)?.await? {
                StoreReply::Done { term, response } => Ok((term, response)),
                long => boxed(|| node.finish_long_command(long)).await,
            };
            node.write_gate().acknowledge(is_write, outcome)
        }
    }

    /// Answers a query: linearizably, or as this replica stands. Returns the replica's term with the answer.
    pub async fn query(&self, query: Query, serializable: bool) -> Result<(u64, Response), Error> {
        let reply = self.call(ReadStore { query, serializable }).await;
        let on_error = |error: &Error| self.on_failed_read(serializable, error);
        self.done(reply.inspect_err(on_error)?).await.inspect_err(on_error)
    }

    /// Sends a read of a range now. The result is its answer, unless that takes long.
    pub fn read(&self, request: RangeRequest) -> impl Future<Output = Result<Ranged, Error>> {
        let serializable = request.serializable;
        let reply = self.call(ReadStore { query: Query::Range(request), serializable });
        async move {
            let on_error = |error: &Error| self.on_failed_read(serializable, error);
            let rest = match reply.await.inspect_err(on_error)? {
                StoreReply::Done { term, response: Response::Range(range) } => {
                    return Ok(Ranged::Answer { term, range });
                }
                StoreReply::LongRead(read) => return Ok(Ranged::Long(read)),
                StoreReply::LongReadOfShards(read) => {
                    return self.read_of_shards(read).map(Ranged::Long);
                }
                reply => boxed(|| self.done(reply)),
            };
            let (term, range) = RangeRequest::typed(rest.await.inspect_err(on_error)?)?;
            Ok(Ranged::Answer { term, range })
        }
    }

    /// The store as the node has it now.
    pub async fn backup(&self) -> Result<Backup, Error> {
        Ok(self.with_shards(self.call(GetBackup).await?, KeyShards::backup))
    }

    /// A hash of the store as the node has it now, up to a revision. The caller computes it.
    pub async fn digest(&self, upto: Option<Revision>) -> Result<LongDigest, Error> {
        Ok(self.with_shards(self.call(GetDigest { upto }).await?, KeyShards::digest))
    }

    /// The changes in the node's store: immediately, or once there is more than `beyond`.
    pub async fn history(&self, beyond: Option<Known>) -> Result<History, Error> {
        Ok(self.with_shards(self.call(GetHistory { beyond }).await?, KeyShards::history))
    }

    /// The same, but it may have only the changes of reserved keys after `beyond`. That costs a busy store much less.
    pub async fn reserved_history(&self, beyond: Known) -> Result<History, Error> {
        Ok(self.with_shards(self.call(GetReservedHistory { beyond }).await?, KeyShards::history))
    }

    /// Reads a history's changes from a revision on, without previous values. It blocks, so it must not run on an event loop.
    ///
    /// # Errors
    /// `Compacted` if a shard has dropped some of the changes. [`History::read_wanted`] does not tell that from other errors.
    pub fn read_changes(
        &self,
        history: &History,
        from: Revision,
        portion: Portion,
        wanted: Wanted<'_>,
    ) -> Result<Changes, Error> {
        match self.shared.key_shards.get().filter(|_| history.is_sharded) {
            Some(shards) => shards.changes(self, (from, history.now), portion, wanted),
            None => Ok(history.read_wanted(from, history.now, portion, false, wanted)?),
        }
    }

    /// The shards that do not give their changes; none if the node cannot tell.
    pub async fn silent_shards(&self) -> Option<Vec<SilentShard>> {
        self.shared.key_shards.get()?.silent(self).await
    }

    fn with_shards<T>(&self, root: T, add: fn(&'static dyn KeyShards, &Self, T) -> T) -> T {
        match self.shared.key_shards.get() {
            Some(shards) => add(*shards, self, root),
            None => root,
        }
    }

    fn read_of_shards(&self, reply: CallPayload) -> Result<LongRead, Error> {
        let read = self.shared.key_shards.get().and_then(|it| it.long_read(self, reply));
        read.ok_or(Error::Unsupported("a long read of keys in shards"))
    }

    fn on_failed_read(&self, serializable: bool, error: &Error) {
        if !serializable && matches!(error, Error::NoLeader | Error::TimedOut) {
            self.count_failed_read(error);
        }
    }

    /// The answer to a command or a query, which is put together first if that takes long.
    pub(super) async fn done(&self, answer: StoreReply) -> Result<(u64, Response), Error> {
        let read = match answer {
            StoreReply::LongAnswer(answer) => {
                let _room = self.await_answer_room().await;
                return Ok((answer.term, self.read_store(move || answer.compute()).await?));
            }
            StoreReply::LongRead(read) => read,
            StoreReply::LongReadOfShards(read) => self.read_of_shards(read)?,
            StoreReply::Done { term, response } => return Ok((term, response)),
            // The command has not happened, and its caller has stopped doing the work that the node hands back.
            StoreReply::LongConditions(..) | StoreReply::LongDeletion(..) => {
                return Err(Error::TooManyRequests);
            }
        };
        let _room = self.await_answer_room().await;
        Ok((read.term(), Response::Range(self.read_store(move || read.gather()).await?)))
    }

    pub(super) async fn read_store<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.await_reader().await;
        let read = move || {
            let _permit = permit;
            work()
        };
        self.run_blocking(read).await?
    }
}
