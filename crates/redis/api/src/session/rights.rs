//! Applies a user's rules to a connection: to each request, and after a change to all that the connection has begun.
//!
//! The session takes up new rules only while none of its requests is in flight. Until then, [`Access`](crate::access::Access)
//! refuses those requests if the rules were reduced.

use std::io;

use bytes::Bytes;
use quorate_frontend::denials::log_denial;
use quorate_frontend::origin::ClientOrigin;
use quorate_redis::message::{Topic, TopicKind};

use super::state::Session;
use crate::access::NO_AUTH;
use crate::acl::log::{self, Event, Reason};
use crate::acl::rights::{Rights, are_reduced};
use crate::commands::spec::Spec;
use crate::commands::table;
use crate::keyspace::REDUCED;
use crate::output::Output;
use crate::parse::words::wrong_arity;
use crate::resp::value::{ErrorText, Value};

impl Session {
    /// Takes up the present rules of the connection's user.
    #[inline]
    pub(super) fn refresh_rights(&mut self) {
        let version = self.access.version();
        if version != self.rights_version {
            self.take_up_rights(version);
        }
    }

    #[cold]
    fn take_up_rights(&mut self, version: u64) {
        self.rights_version = version;
        let before = std::mem::replace(&mut self.rights, self.access.take_up_rights());
        let user = self
            .certificate
            .as_ref()
            .and_then(|_| Some(self.access.login().as_ref()?.user.clone()));
        if let Some(user) = user {
            self.client.about().user = user;
        }
        let Some(now) = self.rights.clone().filter(|now| are_reduced(before.as_deref(), Some(now)))
        else {
            return;
        };
        if self.transaction.queue.as_ref().is_some_and(|queue| !queue.is_empty()) {
            self.transaction.abort();
            self.transaction.has_lost_rights = true;
        }
        if !self.may_keep_listening(&now) {
            self.service.say_closed(&self.client, REDUCED);
            self.subscriber.leave();
            (self.is_over, self.blocked) = (true, None);
        }
    }

    /// Fails unless the user may send `MONITOR`, which shows the requests of all clients. The error is a reply's text.
    pub(crate) async fn confirm_monitoring(&mut self) -> Result<(), &'static str> {
        self.refresh_rights();
        if !self.may_ask() {
            return Err(NO_AUTH);
        }
        if let Some(rights) = self.rights.as_ref().filter(|it| !it.permits(&[b"monitor"])) {
            log_denial("redis", &rights.user, &self.client.origin(), "command", "monitor");
            return Err("NOPERM the busiest keys need the permission for MONITOR");
        }
        self.access
            .confirm()
            .await
            .map_err(|_| "TRYAGAIN the node cannot confirm the user's rights")
    }

    /// Whether the user could still ask for all that the connection is sent without a request.
    fn may_keep_listening(&self, rights: &Rights) -> bool {
        let may_subscribe = |topic: &Topic| {
            let command: &[u8] = match topic.kind {
                TopicKind::Pattern => b"psubscribe",
                TopicKind::ShardChannel => b"ssubscribe",
                _ => b"subscribe",
            };
            rights.permits(&[command, &topic.name])
        };
        self.subscriber.topics.iter().chain(&self.subscriber.sharded).all(may_subscribe)
            && (!self.is_monitoring() || rights.permits(&[b"monitor"]))
            && (self.subscriber.tracking.is_none()
                || rights.permits(&[b"client", b"tracking", b"on"]))
    }

    /// Refuses and logs a request that the user may not make. The command [takes](Spec::takes) its length.
    #[inline]
    pub(super) fn check_rights(
        &mut self,
        spec: &'static Spec,
        request: &[Bytes],
    ) -> Result<(), ErrorText> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let Err(refusal) = rights.check(spec, request, self.next_selection().database()) else {
            return Ok(());
        };
        let subcommand = spec.resolve(request);
        if !subcommand.takes(request.len()) {
            return Err(wrong_arity(subcommand.name));
        }
        if let Some((reason, object)) = refusal.reason() {
            self.log_refusal(reason, object, rights.user.clone(), &self.client.origin());
        } else {
            log_denial("redis", &rights.user, &self.client.origin(), "command", spec.name);
        }
        let error = refusal.error();
        if spec.name != "exec" {
            return Err(error.into());
        }
        self.transaction.clear();
        Err(format!("EXECABORT Transaction discarded because of: {error}").into())
    }

    pub(super) fn log_refusal(
        &self,
        reason: Reason,
        object: String,
        user: String,
        origin: &ClientOrigin,
    ) {
        let context = if self.is_in_transaction() { "multi" } else { "toplevel" };
        log::record(Event { reason, context, object, user }, &self.client.line(), origin);
    }

    /// Logs the client of a script that a refusal has ended. The shard's leader logs the command, but knows no client.
    #[inline]
    pub(super) fn log_if_script_denied(&self, reply: &Value) {
        if let (Some(rights), Value::Encoded(bytes)) = (&self.rights, reply)
            && bytes.strip_prefix(b"-").is_some_and(|it| it.starts_with(log::IN_SCRIPT.as_bytes()))
        {
            log_denial("redis", &rights.user, &self.client.origin(), "command", "script");
        }
    }

    /// The rules that a script of this connection runs under; none if the user may do everything.
    pub(super) fn script_rules(&self) -> Option<Bytes> {
        self.rights.as_ref().map(|rights| rights.encoded.clone())
    }

    /// Whether the client may send commands, and go on waiting if it is blocked. If not, call [`Session::end_what_is_revoked`].
    pub(crate) fn may_go_on(&mut self) -> bool {
        self.may_ask() && {
            self.refresh_rights();
            self.refusal_of_blocked().is_none()
        }
    }

    /// Ends the session if its login has ended, or else the command that it is blocked by.
    pub(crate) async fn end_what_is_revoked(&mut self, output: &mut Output) -> io::Result<()> {
        if !self.may_ask() {
            return self.end_access(output).await;
        }
        let Some(error) = self.refusal_of_blocked() else { return Ok(()) };
        self.cancel_attempt(output).await?;
        self.end_wait(Value::error(error), output).await
    }

    fn refusal_of_blocked(&self) -> Option<String> {
        let (rights, request) = (
            self.rights.as_ref()?,
            &self.blocked.as_ref().and(self.observer.blocked.as_ref())?.0.words,
        );
        let checked =
            rights.check(table::find(request.first()?)?, request, self.selection.database());
        checked.err().map(|refusal| refusal.error())
    }
}
