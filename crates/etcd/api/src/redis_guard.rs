//! The calls that need the Redis password, if one guards the data. A backup has a check of its own.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_admin::command::Command;
use quorate_frontend::access::RedisNeed;
use quorate_root::error::Error as NodeError;

use crate::error::Error;
use crate::face::EtcdService;
use crate::metadata::Metadata;
use crate::method::Method;
use crate::proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};

impl EtcdService {
    /// Refuses a call that [endangers Redis data](Method::endangers_redis_data) and lacks the password. Returns the call's face.
    pub(crate) async fn admit_to_redis_data(
        self: &Arc<Self>,
        method: Method,
        metadata: &Metadata,
        message: &Bytes,
    ) -> Result<Arc<Self>, Error> {
        let (Some(guard), Some(need)) =
            (&self.redis_guard, self.redis_need(method, message).await?)
        else {
            return Ok(self.clone());
        };
        // A node that cannot read its users says so with its own error, after which clients try another node.
        self.node.history(None).await?;
        let verdict =
            guard.ask((metadata.redis_login(), need)).await.map_err(|_| NodeError::Stopped)?;
        Ok(verdict
            .map_err(Error::RedisGuard)?
            .map_or_else(|| self.clone(), |name| self.as_redis_user(name)))
    }

    async fn redis_need(
        &self,
        method: Method,
        message: &Bytes,
    ) -> Result<Option<RedisNeed>, Error> {
        Ok(match method {
            Method::Admin(Command::FeedDelete) => {
                let topic = quorate_admin::wire::DeleteFeedRequest::decode(message.clone())?.topic;
                let directory = self.node.cluster(true).await?.directory;
                self.admin
                    .keyspaces
                    .iter()
                    .find_map(|it| it.fed_redis_prefix(&directory, &topic))
                    .map(RedisNeed::Feed)
            }
            Method::Admin(command) => command.redis_need(&self.node, message),
            Method::Alarm
                if AlarmRequest::decode(message.clone())?.action == AlarmAction::Get as i32 =>
            {
                None
            }
            Method::AuthEnable
            | Method::UserAdd
            | Method::UserChangePassword
            | Method::UserGrantRole => Some(RedisNeed::Users),
            _ => Some(RedisNeed::Administration),
        })
    }
}
