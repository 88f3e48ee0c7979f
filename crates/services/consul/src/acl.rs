//! Executes the calls under `/v1/acl/`. Their records are stored with the users, and their index is the users' revision.

mod change;
mod roles;
mod show;
pub(crate) mod time;

use std::pin::pin;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_frontend::clock;
use quorate_frontend::plain_http::text;
use quorate_kv::auth::Access;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Command;
use quorate_registry::rights::Rights;
use quorate_root::error::Error;
use quorate_root::levels::{GRANTS, ROLES};

use crate::call::{AclQuery, AclWrite, ReadOptions};
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::json;
use crate::permissions::authorize_acl;
use crate::reply::JSON;
use crate::service::{Service, pretty};

/// How often a change is planned again, because the users have changed meanwhile.
const CONFLICTS_MAX: usize = 100;

impl Service {
    /// `secret` is the token that came with the request.
    pub(crate) async fn read_acl(
        &self,
        query: AclQuery,
        options: ReadOptions,
        caller: &Caller,
        secret: &str,
    ) -> Result<Response<Bytes>, ConsulError> {
        let mut users = self.agent.users();
        let authorize = || -> Result<Rights, ConsulError> {
            let rights = self.acl_rights(caller)?;
            if query != AclQuery::OwnToken {
                authorize_acl(&rights, Access::Read)?;
            }
            Ok(rights)
        };
        let index = authorize()?.table().revision();
        if let Some(seen) = options.seen.filter(|seen| !seen.is_older_than(index)) {
            let (_blocked, mut stopped) = (self.stats.block()?, self.stopped.clone());
            let mut time_is_over = pin!(tokio::time::sleep(options.wait));
            while !seen.is_older_than(authorize()?.table().revision()) {
                tokio::select! {
                    _ = users.changed() => {}
                    () = &mut time_is_over => break,
                    _ = stopped.changed() => break,
                }
            }
        }
        let rights = authorize()?;
        let is_of_role = matches!(query, AclQuery::Role(_) | AclQuery::RoleNamed(_));
        let Some(selection) = show::select(rights.table(), query, caller, secret) else {
            // An absent record has Consul's status, 403 or 404, but is no denial for the log.
            let absent = if is_of_role { roles::not_found() } else { ConsulError::acl_not_found() };
            return Ok(absent.into_response());
        };
        let body = self.answers.encode(selection).await?;
        let mut response =
            text(StatusCode::OK, JSON, if options.is_pretty { pretty(body) } else { body });
        self.add_read_headers(&mut response, rights.table().revision(), options);
        Ok(response)
    }

    /// The store takes the change only at the version of the users that has authorized it.
    pub(crate) async fn write_acl(
        &self,
        write: &AclWrite,
        caller: &Caller,
    ) -> Result<Response<Bytes>, ConsulError> {
        for _ in 0..CONFLICTS_MAX {
            let rights = self.acl_rights(caller)?;
            authorize_acl(&rights, Access::Write)?;
            let (change, reply) = change::plan(rights.table(), write, caller, clock::now().0)?;
            self.raise_level(GRANTS, "the first policy or token").await?;
            if change.needs_roles_level() {
                self.raise_level(ROLES, "a role").await?;
            }
            match self.agent.node().command(Command::Auth(change)).await {
                Ok(_) => {
                    // A stale read on this node is to see the change. The change has happened even if this wait fails.
                    let _ = self.agent.sync().await;
                    return Ok(text(StatusCode::OK, JSON, json::encode(&reply)));
                }
                Err(Error::Store(StoreError::Conflict)) => self.agent.sync().await?,
                Err(Error::Store(StoreError::Unsupported(what))) => {
                    return Err(ConsulError::unsupported(what));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::Store(StoreError::Conflict).into())
    }

    /// Without authentication, any etcd client could pass by the tokens. Clients look for the first three words of the refusal.
    fn acl_rights(&self, caller: &Caller) -> Result<Rights, ConsulError> {
        let rights = caller.rights(&self.agent)?;
        if !rights.table().is_enabled() {
            let why = "ACL support disabled: run `quorate user add root` and `quorate auth enable`, \
                       and send root:PASSWORD as the token";
            return Err(ConsulError::new(StatusCode::UNAUTHORIZED, why));
        }
        Ok(rights)
    }
}
