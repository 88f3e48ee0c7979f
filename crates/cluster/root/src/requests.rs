//! Requests to one replica: which are refused, which are answered from the store, and which go to Raft.

use bytes::Bytes;
use quorate_core::RequestId;
use quorate_kv::auth::{AuthCommand, AuthQuery, Principal, acl, certificates, grants, quota};
use quorate_kv::request::{
    Command, DeleteRangeRequest, KeyValue, Query, Response, Revision, TxnRequest,
};
use quorate_kv::store::{Allowance, Findings};
use quorate_kv::validate;
use quorate_kv::watch::{History, Known};
use quorate_raft as raft;

use crate::Root;
use crate::backup::Backup;
use crate::error::Error;
use crate::levels::{KEYSPACES, REDIS_USERS, REGISTRY};
use crate::long_polls::HistoryOf;
use crate::long_read::{LongAnswer, LongDigest, LongRead, LongWork};
use crate::members::{DATA_NODE_TOO_EARLY, MemberChange, Members};

/// A valid request about keys.
#[derive(Clone, Debug)]
pub struct KeyRequest {
    /// The user that sends it.
    pub user: Option<Principal>,
    /// What is asked.
    pub operation: KeyOperation,
}

/// What a [`KeyRequest`] asks.
#[derive(Clone, Debug)]
pub enum KeyOperation {
    /// A write.
    Command(Command),
    /// A read.
    Query {
        /// What to read.
        query: Query,
        /// Whether an old state will do.
        serializable: bool,
    },
}

/// Root's answer to a request. It becomes the reply of a call in `quorate_duties::root_calls`, which describes the variants.
#[derive(Debug)]
#[expect(missing_docs, reason = "the node passes them on under the same names")]
pub enum Answer {
    Done {
        term: u64,
        outcome: Result<Response, Error>,
    },
    Transfer(Result<(), Error>),
    Members(Result<Members, Error>),
    LongRead(LongRead),
    LongAnswer(LongAnswer),
    LongConditions(TxnRequest, LongWork<Findings>),
    LongDeletion(DeleteRangeRequest, LongWork<TxnRequest>),
    History(Result<History, Error>),
    /// The request did not happen here, because its keys are in shards.
    ForShards(KeyRequest),
}

/// How a new request goes on: see [`Root::submit`].
pub enum Admitted {
    /// It is answered immediately.
    Answer(Answer),
    /// It becomes this entry.
    Propose(Bytes),
    /// It is a linearizable read by a user.
    Read(Option<Principal>, Query),
    /// It is for Raft itself.
    Control(raft::Request),
    /// Root has kept it, and answers when it can.
    Kept,
}

/// Whether a store over its quota refuses a command that takes room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// It does.
    Applies,
    /// Only a full disk refuses it.
    Waived,
}

impl Root {
    /// Checks a client's command.
    pub fn command(
        &mut self,
        user: Option<Principal>,
        mut command: Command,
        quota: Quota,
    ) -> Admitted {
        if let Command::LeaseGrant(grant) = &mut command {
            grant.ttl_seconds = grant.ttl_seconds.max(self.config.lease_ttl_seconds_min);
        }
        match self.check_command(&command, quota) {
            Ok(()) if self.store().ledger().is_some() && concerns_keys(&command) => {
                let operation = KeyOperation::Command(command);
                Admitted::Answer(Answer::ForShards(KeyRequest { user, operation }))
            }
            Ok(()) => self.propose_command(user.as_ref(), command, None),
            Err(error) => self.refuse(error),
        }
    }

    /// Checks a client's query, and answers a serializable one.
    pub fn query(&mut self, user: Option<Principal>, query: Query, serializable: bool) -> Admitted {
        let is_valid = || Ok(validate::validate(&query, self.config.operations_max)?);
        if let Err(error) = self.check_member().and_then(|()| is_valid()) {
            return self.refuse(error);
        }
        if let Some(error) = self.standby.as_ref().and_then(|it| it.objection(&query, serializable))
        {
            return self.refuse(error);
        }
        if self.store().ledger().is_some() && reads_keys(&query) {
            let operation = KeyOperation::Query { query, serializable };
            return Admitted::Answer(Answer::ForShards(KeyRequest { user, operation }));
        }
        // The standby's own log orders nothing that a query reads, so its members need no majority.
        if serializable || self.standby.is_some() {
            let term = self.raft().term().0;
            return match self.why_unusable() {
                Some(error) => self.refuse(error),
                None => Admitted::Answer(self.replica.state.answer(user.as_ref(), &query, term)),
            };
        }
        // Raft bounds the reads that it has in flight; those that wait for the store to catch up are ours to bound.
        if self.replica.waiting_reads() >= self.config.raft.requests_max {
            return self.refuse(Error::TooManyRequests);
        }
        Admitted::Read(user, query)
    }

    /// The changes in the store, once it has more than a client knows.
    pub fn history_beyond(
        &mut self,
        id: RequestId,
        beyond: Option<Known>,
        of: HistoryOf,
    ) -> Admitted {
        let now = Known::of(self.store());
        let has_news = |known: Known| known.revision < now.revision || known.auth < now.auth;
        match beyond {
            Some(known) if !has_news(known) || self.why_unusable().is_some() => {
                self.long_polls.add(known, id, of);
                Admitted::Kept
            }
            _ => {
                let in_memory = beyond.and_then(|known| self.history_in_memory(of, known.revision));
                Admitted::Answer(Answer::History(in_memory.map_or_else(|| self.history(), Ok)))
            }
        }
    }

    /// Lists the members.
    pub fn members(&mut self, id: RequestId, is_linearizable: bool) -> Admitted {
        // The members of a standby never change.
        let is_linearizable = is_linearizable && self.standby.is_none();
        self.membership_requests.read(id, is_linearizable).map_or(Admitted::Kept, Admitted::Control)
    }

    /// Refuses a request.
    pub fn refuse(&self, error: Error) -> Admitted {
        Admitted::Answer(self.done(Err(error)))
    }

    /// The other members would refuse the requests of a removed one. With this error, clients try another endpoint.
    fn check_member(&self) -> Result<(), Error> {
        if self.raft().is_removed(&self.config.raft) { Err(Error::NoLeader) } else { Ok(()) }
    }

    /// Goes on with a transaction whose long conditions were evaluated.
    pub fn judged(
        &mut self,
        principal: Option<&Principal>,
        command: Command,
        findings: &Findings,
    ) -> Admitted {
        if self.replica.state.store.ledger().is_some() {
            // The keys went into shards meanwhile. The client may ask again.
            return self.refuse(Error::TooManyRequests);
        }
        match self.check_command(&command, Quota::Applies) {
            Ok(()) => self.propose_command(principal, command, Some(findings)),
            Err(error) => self.refuse(error),
        }
    }

    /// Refuses a command that is invalid, or that an alarm forbids.
    fn check_command(&self, command: &Command, quota: Quota) -> Result<(), Error> {
        self.check_member()?;
        if matches!(
            command,
            Command::Tick(_)
                | Command::RaiseLevel(_)
                | Command::RecordPoints(_)
                | Command::SetDirectory(_)
                | Command::Ledger(_)
        ) {
            return Err(Error::Unsupported("an internal command from a client"));
        }
        if matches!(command, Command::CompactPrefix(_)) && self.store().level() < REGISTRY {
            return Err(Error::Unsupported(
                "a compaction of the registry before all members are upgraded",
            ));
        }
        if let Command::Auth(AuthCommand::Access(access)) = command
            && matches!(access.change, Some(acl::AccessChange::Quotas(_)))
            && self.store().level() < quota::LEVEL
        {
            return Err(Error::Unsupported(quota::BEFORE_LEVEL));
        }
        if let Command::Auth(AuthCommand::Access(access)) = command
            && matches!(access.change, Some(acl::AccessChange::Authorizers(_)))
            && self.store().level() < quorate_kv::auth::authorizer::LEVEL
        {
            return Err(Error::Unsupported("an authorizer below feature level 21"));
        }
        if let Command::Auth(AuthCommand::Access(access)) = command
            && let Some(acl::AccessChange::Quotas(change)) = &access.change
            && change.quotas.iter().any(|it| it.key.kind() == quota::QuotaKind::RequestMicros)
            && self.store().level() < quota::TIME_LEVEL
        {
            return Err(Error::Unsupported("a quota of time before all members are upgraded"));
        }
        if let Command::Auth(AuthCommand::Access(access)) = command
            && matches!(access.change, Some(acl::AccessChange::Adopt(_)))
            && self.store().level() < crate::behaviours::LEVEL
        {
            return Err(Error::Unsupported("a choice of behaviours below feature level 21"));
        }
        if let Command::Auth(AuthCommand::Access(access)) = command
            && matches!(access.change, Some(acl::AccessChange::RotateKey(_)))
            && self.store().level() < quorate_kv::auth::rotation::LEVEL
        {
            return Err(Error::Unsupported("a new key for tokens below feature level 21"));
        }
        if self.store().level() < certificates::LEVEL && certificates::needs_level(command) {
            return Err(Error::Unsupported("a revoked certificate or name below feature level 21"));
        }
        if matches!(
            command,
            Command::Auth(AuthCommand::SetPassword { .. } | AuthCommand::Access(_))
        ) && self.store().level() < acl::LEVEL
        {
            return Err(Error::Unsupported(acl::BEFORE_LEVEL));
        }
        if matches!(command, Command::Auth(AuthCommand::Redis(_)))
            && self.store().level() < REDIS_USERS
        {
            return Err(Error::Unsupported("Redis users before the cluster has feature level 11"));
        }
        if matches!(command, Command::Auth(AuthCommand::User(_) | AuthCommand::Policies(_)))
            && self.store().level() < grants::LEVEL
        {
            return Err(Error::Unsupported(grants::BEFORE_LEVEL));
        }
        if matches!(command, Command::Auth(it) if it.needs_roles_level())
            && self.store().level() < quorate_kv::auth::roles::LEVEL
        {
            return Err(Error::Unsupported(quorate_kv::auth::roles::BEFORE_LEVEL));
        }
        // The replica itself has higher limits, so a flood of writes leaves room for renewals, probes and root's own entries.
        if !matches!(command, Command::LeaseRenew(_))
            && !self.raft().has_room_for_proposal(&self.config.raft)
        {
            return Err(Error::TooManyRequests);
        }
        let alarms = self.membership_requests.alarms();
        let objection = match quota {
            Quota::Applies => alarms.objection(command, self.replica.is_full()),
            Quota::Waived => alarms.without_quota().objection(command, self.replica.is_disk_full()),
        };
        match objection {
            Some(refusal) => Err(refusal),
            None => Ok(validate::validate(command, self.config.operations_max)?),
        }
    }

    /// A hash of the store up to a revision, which the caller computes.
    ///
    /// # Errors
    /// If the replica has no usable state, or the revision cannot be read.
    pub fn digest(&mut self, upto: Option<Revision>) -> Result<LongDigest, Error> {
        let (term, now) = (self.replica.raft.term().0, self.replica.state.store.revision());
        let digest = match self.why_unusable() {
            Some(error) => Err(error),
            None => self.replica.state.store.prepare_digest(upto).map_err(Error::from),
        };
        let is_sharded = self.replica.state.store.ledger().is_some();
        digest.map(|digest| LongDigest::new(term, now, digest, is_sharded))
    }

    /// Checks a change of the members.
    pub fn change_members(&mut self, id: RequestId, mut change: MemberChange) -> Admitted {
        use MemberChange::{Add, AddDataNode, Remove};
        if self.standby.is_some()
            && matches!(change, Add { .. } | AddDataNode { .. } | Remove { .. })
        {
            let why = "a change of a standby's members; start a lost member again with an empty directory, --standby-of, and its standby's name as --initial-cluster-token";
            return Admitted::Answer(Answer::Members(Err(Error::Refused(why))));
        }
        if self.store().level() < KEYSPACES {
            match &mut change {
                MemberChange::AddDataNode { .. } => {
                    return Admitted::Answer(Answer::Members(Err(DATA_NODE_TOO_EARLY)));
                }
                MemberChange::Introduce { zone, .. } => zone.clear(),
                _ => {}
            }
        }
        if let MemberChange::Remove { node } = change
            && self.replica.raft.is_leader()
            && let Some(error) = self.why_not_removable(node)
        {
            return Admitted::Answer(Answer::Members(Err(error)));
        }
        let request = self.membership_requests.change(&self.config, &self.replica.raft, id, change);
        request.map_or(Admitted::Kept, Admitted::Control)
    }

    /// A view of the store as it is now.
    ///
    /// # Errors
    /// If the replica has no usable state.
    pub fn backup(&mut self) -> Result<Backup, Error> {
        let term = self.replica.raft.term().0;
        let why = "a snapshot of a standby; `quorate backup restore` reads its archive";
        match self.standby.as_ref().map(|_| Error::Refused(why)).or_else(|| self.why_unusable()) {
            Some(error) => Err(error),
            None => Ok(Backup::new(term, &mut self.replica.state.store)),
        }
    }

    pub(crate) fn done(&self, outcome: Result<Response, impl Into<Error>>) -> Answer {
        Answer::Done { term: self.replica.raft.term().0, outcome: outcome.map_err(Into::into) }
    }

    /// Counts what the shards have answered, and gives the answer its term. A long one is sent in pieces.
    pub fn pass_on(&mut self, outcome: Result<Response, Error>) -> Answer {
        if let Ok(answer) = &outcome {
            self.replica.state.stats.count(answer, 0);
        }
        let size = |kv: &KeyValue| kv.key.len() + kv.value.len();
        match outcome {
            Ok(Response::Range(range))
                if range.kvs.iter().map(size).sum::<usize>() > Allowance::SHORT.bytes =>
            {
                Answer::LongRead(LongRead::of_answer(self.replica.raft.term().0, range))
            }
            outcome => self.done(outcome),
        }
    }
}

/// Whether a command is for the shards, once there are any.
pub(crate) fn concerns_keys(command: &Command) -> bool {
    matches!(
        command,
        Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) | Command::LeaseRevoke(_)
    )
}

/// Whether a query is. What a user may know of a lease depends on its keys.
pub fn reads_keys(query: &Query) -> bool {
    !matches!(query, Query::Auth(query) if !matches!(query, AuthQuery::RenewLease(_)))
}
