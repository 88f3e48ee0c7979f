//! Logins and permissions. `rights.rs` says who a client is, and `quorate_kafka_keyspace::acl` has the rules of ACLs.
//!
//! Each handler checks the topics and groups of its request before it looks them up, so a refusal never tells what exists.
//! Checks use the node's copy of the users. Changes of ACLs and verifiers are checked again when root applies them.

pub(crate) mod acls;
pub(crate) mod authorizer;
pub(crate) mod credentials;
pub(crate) mod grants;
pub(crate) mod jaas;
pub(crate) mod listener_users;
pub(crate) mod quotas;
mod redis_guard;
mod rights;
pub(crate) mod sasl;
mod scram;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::Arc;

use quorate_access::users::VerifiedLogin;
use quorate_duties::LocalNode;
use quorate_kafka_keyspace::TopicError;
use quorate_kafka_wire::ErrorCode;
pub(crate) use quorate_kv::auth::acl::Operation;
use quorate_kv::auth::acl::{AccessChange, AccessCommand, CLUSTER_NAME, ResourceType};
use quorate_kv::auth::{AuthCommand, Principal, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::store::AuthTable;
use quorate_plugin::RedisAccess;
use quorate_root::error::Error;
use quorate_root::levels;

use crate::context::Context;
use crate::errors::Refused;
pub(crate) use rights::Rights;

/// The requests that change ACLs and verifiers have no timeout of their own.
const TIMEOUT_MS: i32 = 30_000;

/// A wait for copies of the users. It fails if root does not answer, or the node stops.
pub type Syncing<'a> = Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>>;

/// The copy of the users that [`UserSource`](quorate_access::users::UserSource) answers from, with its verifiers and ACLs.
pub trait UserTable: Send + Sync + 'static {
    /// The copy as it is now.
    fn current(&self) -> Arc<AuthTable>;

    /// Checks Redis users against a copy.
    fn redis(&self) -> &dyn RedisAccess;

    /// Brings the copy up to date with every committed change.
    fn refresh(&self) -> Syncing<'_>;

    /// Waits until no node serves clients by a copy that lacks a committed change.
    fn await_all_nodes(&self) -> Syncing<'_>;
}

/// What an operation is done with.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl Context {
    /// Whether the connection may do an operation now.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let rights = self.session.rights();
        rights.operations(resource).has(operation)
            && (!matches!(*rights, Rights::GuardedByRedis(_))
                || self.passes_redis_guard(operation, resource))
    }

    /// The same, with Kafka's error for a refusal.
    pub(crate) fn check(&self, operation: Operation, on: Resource<'_>) -> Result<(), ErrorCode> {
        if self.may(operation, on) { Ok(()) } else { Err(self.deny(operation, on)) }
    }

    /// Logs a denial, and returns its error.
    #[cold]
    pub(crate) fn deny(&self, operation: Operation, on: Resource<'_>) -> ErrorCode {
        let (resource_type, name) = on.type_and_name();
        self.session.log_denial(&format!("{operation:?}"), &format!("{resource_type:?}:{name}"));
        on.refusal()
    }

    /// The same, for an operation that a client may do with all topics if it may do it with the cluster.
    pub(crate) fn check_for_cluster_or(
        &self,
        operation: Operation,
        topic: &str,
    ) -> Result<(), ErrorCode> {
        if self.may(operation, Resource::Cluster) {
            return Ok(());
        }
        self.check(operation, Resource::Topic(topic))
    }

    /// Fails unless the connection may have a producer id.
    pub(crate) fn check_producer(&self, transactional_id: Option<&str>) -> Result<(), ErrorCode> {
        match (transactional_id, self.session.rights().acls()) {
            (Some(id), _) => self.check(Operation::Write, Resource::TransactionalId(id)),
            (None, Some(it)) if it.permit_any(ResourceType::Topic, Operation::Write) => Ok(()),
            (None, _) => self.check(Operation::IdempotentWrite, Resource::Cluster),
        }
    }

    /// The field for authorized operations in a response.
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let operations = self.session.rights().operations(resource);
        let is_hidden =
            matches!(resource, Resource::Cluster) && !operations.has(Operation::Describe);
        let known = resource.operations().iter().filter(|it| !is_hidden && operations.has(**it));
        known.fold(0, |bits, operation| bits | 1 << *operation as i32)
    }

    /// The node as the connection's user asks it.
    fn node_of_user(&self) -> LocalNode {
        let user = self.session.admission.login().as_ref().map(principal);
        user.map_or_else(|| LocalNode::clone(self.node()), |user| self.node().on_behalf_of(user))
    }

    /// The users with every acknowledged change.
    async fn newest_users(&self) -> Result<Arc<AuthTable>, Refused> {
        let table = &self.session.service.table;
        table.refresh().await.map(|()| table.current()).map_err(refusal)
    }

    /// Has root make a change, and returns the revision of the users after it.
    async fn change_users(&self, node: &LocalNode, change: AccessChange) -> Result<u64, Refused> {
        let command = AccessCommand { host: self.address.ip().to_string(), change: Some(change) };
        let answer = match self.proposer(node, &command).await? {
            Some(node) => node.execute(AuthCommand::Access(Box::new(command))).await,
            None => Err(Error::Store(StoreError::PermissionDenied)),
        };
        if matches!(answer, Err(Error::Store(StoreError::PermissionDenied))) {
            self.deny(Operation::Alter, Resource::Cluster);
        }
        Ok(answer.map_err(refusal)?.1.auth_revision)
    }

    /// The node as it proposes a change; none if the client may not make that change.
    ///
    /// Root's store judges only the cluster's users, by their ACLs, after `auth enable`. This node judges in all other cases.
    async fn proposer(
        &self,
        of_user: &LocalNode,
        command: &AccessCommand,
    ) -> Result<Option<LocalNode>, Refused> {
        let table = self.session.service.table.current();
        let has_authorizer = self.session.service.authorizer(&table).is_some();
        if !has_authorizer && (!table.is_enabled() || of_user.user().is_some()) {
            return Ok(Some(of_user.clone()));
        }
        let table = self.newest_users().await?;
        let (operation, needs_root) = table.needs_of(command, levels::LEVEL);
        let has_role = !needs_root || of_user.user().is_some_and(|it| table.has_role(it, ROOT));
        Ok((has_role && self.may(operation, Resource::Cluster))
            .then(|| authorizer::as_root(of_user)))
    }

    /// Waits until every node goes by the changes so far. That includes those of an earlier attempt that timed out.
    async fn await_all_nodes(&self) -> Result<(), Refused> {
        self.session.service.table.await_all_nodes().await.map_err(refusal)
    }
}

impl<'a> Resource<'a> {
    fn type_and_name(self) -> (ResourceType, &'a str) {
        match self {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
        }
    }

    fn refusal(self) -> ErrorCode {
        match self {
            Resource::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Resource::Topic(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Resource::Group(_) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Resource::TransactionalId(_) => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        }
    }

    /// The operations that Kafka has for its type.
    fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Resource::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Resource::Topic(_) => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Resource::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Resource::TransactionalId(_) => &[Write, Describe],
        }
    }
}

fn principal(login: &VerifiedLogin) -> Principal {
    login.principal()
}

fn refusal(error: Error) -> Refused {
    match error {
        Error::Store(
            StoreError::PermissionDenied | StoreError::UserEmpty | StoreError::AuthOldRevision,
        ) => Refused::new(
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            "it needs ALTER on the cluster, and only the role root changes a user that has a role",
        ),
        Error::Store(StoreError::UserNotFound) => {
            Refused::new(ErrorCode::RESOURCE_NOT_FOUND, "the user has no such credential")
        }
        Error::Store(error @ (StoreError::Unsupported(_) | StoreError::NameTooLong)) => {
            Refused::new(ErrorCode::INVALID_REQUEST, error.to_string())
        }
        other => TopicError::Node(other).into(),
    }
}
