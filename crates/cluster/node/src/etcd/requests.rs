//! Requests to one replica: which are refused, which are answered from the store, and which go to Raft.

use quorate_core::{GroupId, NodeId, RequestId};
use quorate_engine::Engine;
use quorate_kv::auth::{AuthQuery, Principal};
use quorate_kv::ledger::LedgerCommand;
use quorate_kv::request::{Command, KeyValue, Query, Response, Revision, SetDirectoryRequest};
use quorate_kv::store::{Allowance, Answered, Findings, Read};
use quorate_kv::validate;
use quorate_kv::wire;
use quorate_raft as raft;

use super::Shard;
use crate::backup::Backup;
use crate::directory::{Directory, PlacementChange, REPLICAS, SHARDS_MAX};
use crate::error::Error;
use crate::levels::{HASH_KEYSPACE, PLACEMENT};
use crate::long_read::{LongAnswer, LongDigest, LongRead};
use crate::node::{Config, DEFAULT_GROUP};
use crate::ranges::{concerns_keys, reads_keys};
use crate::service::{MemberChange, NodeRequest, NodeResponse, RequestBody};

/// A query, and the user that asks it.
pub struct Asked {
    principal: Option<Principal>,
    query: Query,
}

/// How a new request goes on.
pub(crate) enum Admitted {
    /// It is answered immediately.
    Answer(NodeResponse),
    /// It goes to Raft.
    Ask(raft::Request),
    /// It waits, or is about the members and can be answered now.
    Settled,
    /// It is valid, and is for the shards.
    Coordinate(NodeRequest),
}

impl<E: Engine> Shard<E> {
    /// Handles a request before Raft does: refuses an invalid one, and answers one that needs no agreement.
    pub(crate) fn admit(
        &mut self,
        config: &Config,
        id: RequestId,
        request: NodeRequest,
    ) -> Admitted {
        let NodeRequest { user: principal, body, shard } = request;
        let is_sharded = self.store.ledger().is_some();
        let coordinate = |user, body| Admitted::Coordinate(NodeRequest { shard, user, body });
        match body {
            RequestBody::Ranges(_) => coordinate(principal, body),
            RequestBody::Status => Admitted::Answer(NodeResponse::Status(self.status(config))),
            RequestBody::TransferLeadership { to } => Admitted::Ask(raft::Request::Transfer(to)),
            RequestBody::Backup => Admitted::Answer(self.backup(config)),
            RequestBody::Digest { upto } => Admitted::Answer(self.digest(config, upto)),
            RequestBody::History { beyond } => match beyond {
                Some(known) if !self.has_news(known) || self.why_unusable(config).is_some() => {
                    self.own.long_polls.add(known, id);
                    Admitted::Settled
                }
                _ => Admitted::Answer(NodeResponse::History(self.history(config))),
            },
            RequestBody::Members { is_linearizable } => self
                .own
                .membership_requests
                .read(id, is_linearizable)
                .map_or(Admitted::Settled, Admitted::Ask),
            RequestBody::ChangeMembers(change) => self.change_members(config, id, change),
            RequestBody::Tick => match self.balanced_directory(config) {
                Some(directory) => Admitted::Ask(proposal(&directory)),
                None => self.propose_due(config),
            },
            RequestBody::Placement => {
                Admitted::Answer(NodeResponse::Placement(self.directory().placement().cloned()))
            }
            RequestBody::ChangePlacement(change) => self.change_placement(change),
            RequestBody::Command(_) | RequestBody::Judged(..) | RequestBody::Query { .. }
                if self.raft.is_removed(&config.raft) =>
            {
                // The other members would refuse it. With this error, clients try another endpoint.
                Admitted::Answer(self.done(Err(Error::NoLeader)))
            }
            RequestBody::CreateHashKeyspace { shards, replicas } => {
                self.create_hash_keyspace(config, shards, replicas)
            }
            RequestBody::SplitShard { group, at } => {
                self.plan(self.directory().plan_split(group, at))
            }
            RequestBody::MoveReplica { group, from, to } => self.move_replica(group, from, to),
            RequestBody::Slot { .. } | RequestBody::Shards | RequestBody::Loops(_) => {
                Admitted::Answer(self.refused(Error::Unsupported("a command of another keyspace")))
            }
            RequestBody::Command(
                Command::Tick(_)
                | Command::RaiseLevel(_)
                | Command::SetDirectory(_)
                | Command::Ledger(_),
            ) => {
                let refusal = Error::Unsupported("what is for nodes alone to propose");
                Admitted::Answer(self.done(Err(refusal)))
            }
            RequestBody::Command(mut command) => {
                if let Command::LeaseGrant(grant) = &mut command {
                    grant.ttl_seconds = grant.ttl_seconds.max(config.lease_ttl_seconds_min);
                }
                match self.check_command(config, &command) {
                    Ok(()) if is_sharded && concerns_keys(&command) => {
                        coordinate(principal, RequestBody::Command(command))
                    }
                    Ok(()) => self.propose_command(config, principal.as_ref(), command, None),
                    Err(error) => Admitted::Answer(self.done(Err(error))),
                }
            }
            RequestBody::Judged(txn, findings) => {
                self.admit_judged(config, principal.as_ref(), Command::Txn(txn), &findings)
            }
            RequestBody::Query { query, serializable } => {
                match validate::validate(&query, config.operations_max) {
                    Ok(()) if is_sharded && reads_keys(&query) => {
                        coordinate(principal, RequestBody::Query { query, serializable })
                    }
                    Ok(()) => self.admit_read(config, id, Asked { principal, query }, serializable),
                    Err(error) => Admitted::Answer(self.done(Err(error))),
                }
            }
        }
    }

    /// Goes on with a transaction whose long conditions were judged.
    fn admit_judged(
        &mut self,
        config: &Config,
        principal: Option<&Principal>,
        command: Command,
        findings: &Findings,
    ) -> Admitted {
        if self.store.ledger().is_some() {
            // The keys went into shards meanwhile. The client may ask again.
            return Admitted::Answer(self.done(Err(Error::TooManyRequests)));
        }
        match self.check_command(config, &command) {
            Ok(()) => self.propose_command(config, principal, command, Some(findings)),
            Err(error) => Admitted::Answer(self.done(Err(error))),
        }
    }

    /// Refuses a command that is invalid, or that an alarm forbids.
    fn check_command(&self, config: &Config, command: &Command) -> Result<(), Error> {
        let alarms = self.own.membership_requests.alarms();
        match alarms.objection(command, self.upkeep.is_full()) {
            Some(refusal) => Err(refusal),
            None => Ok(validate::validate(command, config.operations_max)?),
        }
    }

    /// A valid query that this replica's own store can answer.
    fn admit_read(
        &mut self,
        config: &Config,
        id: RequestId,
        asked: Asked,
        serializable: bool,
    ) -> Admitted {
        if serializable {
            return Admitted::Answer(match self.why_unusable(config) {
                Some(error) => self.done(Err(error)),
                None => self.answer(&asked),
            });
        }
        // Raft bounds the reads it has under way; those that wait for the store to catch up are ours to bound.
        if self.readable.len() >= config.raft.requests_max {
            return Admitted::Answer(self.done(Err(Error::TooManyRequests)));
        }
        self.queries.insert(id, asked);
        Admitted::Ask(raft::Request::Read)
    }

    /// A hash of the store up to a revision, which the caller computes.
    fn digest(&mut self, config: &Config, upto: Option<Revision>) -> NodeResponse {
        let (term, now) = (self.raft.term().0, self.store.revision());
        let digest = match self.why_unusable(config) {
            Some(error) => Err(error),
            None => self.store.prepare_digest(upto).map_err(Error::from),
        };
        let is_sharded = self.store.ledger().is_some();
        NodeResponse::Digest(digest.map(|digest| LongDigest::new(term, now, digest, is_sharded)))
    }

    /// Proposes a directory with the first shards of the hash keyspace.
    fn create_hash_keyspace(&self, config: &Config, shards: u32, replicas: u32) -> Admitted {
        let needed = if config.event_loops > 1 { PLACEMENT } else { HASH_KEYSPACE };
        let refusal = if self.store.level() < needed {
            "a hash keyspace before all members run with --redis, which takes some seconds to be known"
        } else if !(1..=SHARDS_MAX).contains(&shards) {
            "so many shards; a keyspace begins with 1 to 1,024"
        } else if !self.directory().is_empty() {
            "a second hash keyspace"
        } else {
            let members = self.raft.committed_membership();
            let is_placed = self.store.level() >= PLACEMENT;
            let directory = self.directory().with_event_loops(config.event_loops);
            // The shards of etcd's keyspace may have been first.
            let chosen = directory.placement().map(|placement| placement.replicas);
            let replicas =
                chosen.unwrap_or(if is_placed && replicas == 0 { REPLICAS } else { replicas });
            let mut directory = directory.found(shards, replicas, members);
            if is_placed && chosen.is_none() {
                directory = directory.with_placement(replicas);
            }
            return Admitted::Ask(proposal(&directory));
        };
        Admitted::Answer(self.refused(Error::Unsupported(refusal)))
    }

    /// The directory that this replica has.
    pub(crate) fn directory(&self) -> Directory {
        Directory::read(self.store.directory().clone()).unwrap_or_default()
    }

    fn change_members(&mut self, config: &Config, id: RequestId, change: MemberChange) -> Admitted {
        if let MemberChange::Remove { node } = change
            && self.raft.is_leader()
            && let Some(error) = self.why_not_removable(config, node)
        {
            return Admitted::Answer(NodeResponse::Members(Err(error)));
        }
        let request = self.own.membership_requests.change(config, &self.raft, id, change);
        request.map_or(Admitted::Settled, Admitted::Ask)
    }

    fn move_replica(&self, group: GroupId, from: NodeId, to: NodeId) -> Admitted {
        if !self.raft.committed_membership().is_voter(to) {
            return self.plan(Err("a move to a node that is no voter; see quorate member list"));
        }
        self.plan(self.directory().plan_move(group, from, to))
    }

    fn change_placement(&self, change: PlacementChange) -> Admitted {
        self.plan(self.directory().change_placement(change, self.raft.committed_membership()))
    }

    /// Proposes the next directory, or says what is refused.
    fn plan(&self, next: Result<Directory, &'static str>) -> Admitted {
        match next {
            Ok(next) => Admitted::Ask(proposal(&next)),
            Err(refusal) => Admitted::Answer(self.refused(Error::Unsupported(refusal))),
        }
    }

    /// A view of the store as it is now.
    fn backup(&mut self, config: &Config) -> NodeResponse {
        let term = self.raft.term().0;
        let backup = match self.why_unusable(config) {
            Some(error) => Err(error),
            None => Ok(self.store.dump()),
        };
        let is_sharded = self.store.ledger().is_some();
        NodeResponse::Backup(backup.map(|dump| Backup::new(term, dump, is_sharded)))
    }

    pub(super) fn done(&self, outcome: Result<Response, impl Into<Error>>) -> NodeResponse {
        NodeResponse::Done { term: self.raft.term().0, outcome: outcome.map_err(Into::into) }
    }

    /// What to ask of Raft so that the answer comes once the store has all that is committed now.
    pub(crate) fn catch_up(&mut self, id: RequestId) -> raft::Request {
        // Any query does that needs no user.
        self.queries.insert(id, Asked { principal: None, query: Query::Auth(AuthQuery::TokenKey) });
        raft::Request::Read
    }

    /// Counts what the shards have answered, and gives the answer its term. A long one is sent in pieces.
    pub(crate) fn pass_on(&mut self, response: NodeResponse) -> NodeResponse {
        let NodeResponse::Done { outcome, .. } = response else { return response };
        if let Ok(answer) = &outcome {
            self.own.stats.count(answer, 0);
        }
        let size = |kv: &KeyValue| kv.key.len() + kv.value.len();
        match outcome {
            Ok(Response::Range(range))
                if range.kvs.iter().map(size).sum::<usize>() > Allowance::SHORT.bytes =>
            {
                NodeResponse::LongRead(LongRead::of_answer(self.raft.term().0, range))
            }
            outcome => self.done(outcome),
        }
    }

    /// Checks the permission for a query, and answers it from the store. A query that takes long is returned for another
    /// thread.
    pub(super) fn answer(&mut self, Asked { principal, query }: &Asked) -> NodeResponse {
        if self.store.ledger().is_some() && reads_keys(query) {
            // The keys went into shards while it waited.
            let body = RequestBody::Query { query: query.clone(), serializable: false };
            let request = NodeRequest { shard: DEFAULT_GROUP, user: principal.clone(), body };
            return NodeResponse::Returned(Box::new(request));
        }
        if let Err(error) = self.store.authorize_query(principal.as_ref(), query) {
            return self.done(Err(error));
        }
        let outcome = match query {
            Query::Range(range) => match self.store.read(range, Allowance::SHORT) {
                Ok(Read::Answer(answer)) => Ok(Response::Range(answer)),
                Ok(Read::Prepared(range)) => {
                    self.own.stats.count_long_read();
                    return NodeResponse::LongRead(LongRead::new(self.raft.term().0, range));
                }
                Err(error) => Err(error),
            },
            _ => match self.store.answer(query, Allowance::SHORT) {
                Ok(Answered::Now(answer)) => Ok(answer),
                Ok(Answered::Later(answer)) => {
                    self.own.stats.count_long_read();
                    return NodeResponse::LongAnswer(LongAnswer::new(self.raft.term().0, answer));
                }
                Err(error) => Err(error),
            },
        };
        if let Ok(answer) = &outcome {
            self.own.stats.count(answer, 0);
        }
        self.done(outcome)
    }
}

/// What to ask of root for a new directory.
pub(crate) fn proposal(directory: &Directory) -> raft::Request {
    let command = match directory.route() {
        Some(route) => Command::Ledger(LedgerCommand::Route(route)),
        None => {
            let (version, directory) = (directory.version, directory.to_bytes());
            Command::SetDirectory(SetDirectoryRequest { version, directory })
        }
    };
    raft::Request::Propose(wire::encode(&command))
}
