//! Executes the commands that need the state of the connection or the node.

use std::io;

use bytes::Bytes;
use quorate_frontend::clock::{held, now};
use quorate_redis::script::Call;

use super::state::{Replies, Session};
use super::subscriptions::Subscription;
use super::{cluster, cluster_scan, config, export, info, login, save, sentinel, shutdown};
use crate::answer;
use crate::commands::describe;
use crate::eventual::prefixes;
use crate::messages::pubsub;
use crate::operation::Local;
use crate::output::Output;
use crate::parse::words::Request;
use crate::resp::value::{ErrorText, Resp, Value};
use crate::scripting::{calls, functions, scripts};

impl Session {
    /// Returns the reply to a local command. All earlier replies must be in `output`: a file goes there directly.
    pub(super) async fn execute_local(
        &mut self,
        local: Local,
        request: &Request<'_>,
        output: &mut Output,
    ) -> io::Result<Value> {
        let registry = &self.service.scripts;
        Ok(match local {
            Local::Acl => self.respond_on_acl(request).await,
            Local::Auth => login::authenticate(self, request).await,
            Local::Call => {
                let (database, stamp) = (self.selection.database(), Some(self.next_stamp()));
                let reply = self
                    .with_access(calls::call_without_keys(
                        registry,
                        Call { database, stamp, ..self.call_options() },
                        self.port,
                        self.keyspace(),
                        request.name,
                        request,
                    ))
                    .await;
                self.invalidate_before_reply(Vec::new(), output).await?;
                self.take_reports(0, reply)
            }
            Local::Client => match self.respond_on_tracking(request).await {
                Some(value) => value,
                None => self.respond_on_clients(request).await.unwrap_or_else(Value::Error),
            },
            Local::Cluster => match cluster::respond(self, request) {
                Ok(value) => value,
                Err(walk) => self.walk(self.selection.database(), walk).await,
            },
            Local::ClusterScan => {
                cluster_scan::respond(self, request).await.unwrap_or_else(Value::Error)
            }
            Local::Command => describe::respond(request),
            Local::CommandLog => {
                let logs = &self.service.monitoring.command_logs;
                logs.respond(request.name, request).unwrap_or_else(Value::Error)
            }
            Local::Config => config::respond(self, request).await,
            Local::ChangeEventual => {
                prefixes::change(&self.service, &self.access, request.name, request).await
            }
            Local::Function => self.with_access(functions::respond(registry, request)).await,
            Local::Hello => login::hello(self, request).await,
            Local::Info => info::info(self, request).await,
            Local::LastSave => save::last_time(&self.service),
            Local::Latency => {
                let monitoring = &self.service.monitoring;
                monitoring.latency.respond(&monitoring.counters, request)
            }
            Local::ListEventual => prefixes::list(&self.service),
            Local::Monitor => self.monitor(),
            Local::PSync => self.become_replica(request),
            Local::PubSub => pubsub::respond(&*self.access, request).await,
            Local::Quit => {
                self.is_over = true;
                Value::OK
            }
            Local::ReplConf => self.wishes.take(request),
            Local::Reset => self.reset().await,
            Local::Role => self.service.replicas.survey(&*self.service.keyspace).await.role(),
            Local::Save => save::respond(self, request).await,
            Local::Script => self.with_access(scripts::respond(registry, request)).await,
            Local::Select => {
                let reply = self.selection.select(&request[1]);
                self.client.about().database = self.selection.database();
                reply
            }
            Local::Sentinel => sentinel::respond(self, request),
            Local::Shutdown => shutdown::respond(self, &request[1..]).await,
            Local::Subscribe(kind) | Local::Unsubscribe(kind) => {
                let command = Subscription {
                    name: request.name,
                    kind,
                    begins: local == Local::Subscribe(kind),
                };
                self.change_subscriptions(command, &request[1..]).await
            }
            Local::Sync if !self.wishes.is_file_only => self.become_replica(request),
            Local::Sync => {
                export::sync(self, output).await?;
                Value::Raw(Bytes::new())
            }
            Local::Wait(wait) => wait.reply(self.guaranteed_replicas()),
            Local::Time => answer::time(held().unwrap_or_else(now)),
            Local::Unwatch => {
                self.transaction.clear();
                Value::OK
            }
        })
    }

    /// Confirms the connection's access before a request to the registry, which all connections share.
    async fn with_access(&self, request: impl Future<Output = Result<Value, ErrorText>>) -> Value {
        match self.access.confirm().await {
            Ok(()) => request.await.unwrap_or_else(Value::Error),
            Err(error) => answer::unavailable(&error),
        }
    }

    async fn reset(&mut self) -> Value {
        self.subscriber.reset().await;
        let is_skipped = self.replies == Replies::NotThis;
        let certificate = self.certificate.take();
        *self = Session::new(self.service.clone(), self.port, self.client.clone());
        self.show_certificate(certificate).await;
        if is_skipped {
            self.replies = Replies::NotThis;
        }
        let mut about = self.client.about();
        (about.name, about.user, about.resp) = (String::new(), "default".into(), Resp::V2);
        about.database = self.selection.database();
        Value::Simple("RESET")
    }
}
