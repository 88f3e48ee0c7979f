//! Executes an operator's change of a user or a role, from the first read to the barrier.
//!
//! A change replaces whole records, so it is planned on one version of the users, and root refuses it at any other version. Two
//! concurrent changes therefore never undo each other, and a command that reaches the log late has no effect after a later one.

use std::sync::Arc;

use quorate_duties::{BoxFuture, LocalNode};
use quorate_kv::auth::grants::UserChange;
use quorate_kv::auth::roles::AuthBatch;
use quorate_kv::auth::{AuthCommand, AuthQuery};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Query};
use quorate_kv::store::AuthTable;
use quorate_root::error::Error;

use crate::UsersBarrier;

/// How often a change is planned again after other changes came first.
pub const ATTEMPTS_MAX: usize = 32;

/// What root applies in one entry.
#[derive(Debug)]
pub enum UsersEdit {
    /// A change of one user. Its version is filled in.
    User(Box<UserChange>),
    /// The commands of an [`AuthBatch`].
    Batch(Vec<AuthCommand>),
}

/// Gives the edit for one version of the users, and notes for the operator.
pub type Planning<'a, E> = BoxFuture<'a, Result<(UsersEdit, Vec<String>), E>>;

/// One change. `E` is the planner's error.
#[derive(Debug)]
pub struct UsersChange<'a, E> {
    /// Calls the node as the operator.
    pub node: &'a LocalNode,
    /// Puts the change in force.
    pub barrier: Option<&'a UsersBarrier>,
    /// The user that is changed; none for a role.
    pub user: Option<&'a str>,
    /// Whether an error says that the thing to remove does not exist.
    pub is_missing: fn(&E) -> bool,
}

impl<'a, E: From<Error>> UsersChange<'a, E> {
    /// Commits the change, and waits until it is in force on all members. Returns the plan's notes, or none if other changes have
    /// always come first.
    ///
    /// # Errors
    /// Those of the planner and of the node.
    pub async fn run(
        &self,
        plan: &(dyn Fn(Arc<AuthTable>) -> Planning<'a, E> + Sync),
    ) -> Result<Option<Vec<String>>, E> {
        let outcome = self.plan_and_commit(plan).await;
        // A client that has timed out in the barrier repeats its revocation, and takes "no such grant" for success.
        let is_success = outcome.as_ref().map_or_else(self.is_missing, Option::is_some)
            && !self.node.mutants().has("acknowledges_before_the_barrier");
        match (self.barrier.filter(|_| is_success), self.user) {
            (Some(barrier), Some(_)) => barrier.pass_for_names().await?,
            (Some(barrier), None) => barrier.pass().await?,
            (None, _) => {}
        }
        outcome
    }

    async fn plan_and_commit(
        &self,
        plan: &(dyn Fn(Arc<AuthTable>) -> Planning<'a, E> + Sync),
    ) -> Result<Option<Vec<String>>, E> {
        let mut first = None;
        for _ in 0..ATTEMPTS_MAX {
            let table = newest_users(self.node, self.user).await?;
            let planned_on = match self.node.mutants().has("repeats_an_outdated_plan") {
                true => first.get_or_insert_with(|| table.clone()).clone(),
                false => table.clone(),
            };
            let (edit, notes) = plan(planned_on).await?;
            if commit(self.node, &table, edit).await? {
                return Ok(Some(notes));
            }
        }
        Ok(None)
    }
}

/// The users with every acknowledged change.
///
/// # Errors
/// Those of a linearizable read. The client must be root, or the given user.
pub async fn newest_users(node: &LocalNode, user: Option<&str>) -> Result<Arc<AuthTable>, Error> {
    let query = user.map_or(AuthQuery::Root, |name| AuthQuery::User(name.into()));
    match node.query(Query::Auth(query), false).await {
        Err(Error::Store(StoreError::UserNotFound)) if user.is_some() => {}
        answer => drop(answer?),
    }
    Ok(node.history(None).await?.auth)
}

/// Has root apply an edit that was made from `table`. Returns false if another change came first.
///
/// # Errors
/// Those of a command.
pub async fn commit(node: &LocalNode, table: &AuthTable, edit: UsersEdit) -> Result<bool, Error> {
    let version = table.version();
    let command = match edit {
        UsersEdit::User(change) => AuthCommand::User(Box::new(UserChange { version, ..*change })),
        UsersEdit::Batch(commands) => AuthCommand::Batch(AuthBatch { version, commands }),
    };
    match node.command(Command::Auth(command)).await {
        Ok(_) => Ok(true),
        Err(Error::Store(StoreError::Conflict)) => Ok(false),
        Err(error) => Err(error),
    }
}
