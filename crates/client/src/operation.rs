//! A gRPC call without its types, so that retries, failover and logins are compiled once for all calls.

use std::any::Any;

use tonic::{Response, Status};

use crate::client::BoxFuture;
use crate::login::Connection;

/// A call that can be sent any number of times.
pub(crate) trait Operation: Sync {
    fn send_on(&self, connection: Connection) -> BoxFuture<'_, Result<Answer, Status>>;
}

impl<C, F, T> Operation for C
where
    C: Fn(Connection) -> F + Sync,
    F: Future<Output = Result<Response<T>, Status>> + Send,
    T: Any + Send,
{
    fn send_on(&self, connection: Connection) -> BoxFuture<'_, Result<Answer, Status>> {
        Box::pin(async move { Ok(Answer(Box::new(self(connection).await?.into_inner()))) })
    }
}

/// The result of an [`Operation`].
pub(crate) struct Answer(Box<dyn Any + Send>);

impl Answer {
    /// Unpacks the answer. `T` must be the type that the operation returns.
    pub(crate) fn take<T: Any>(self) -> T {
        *self.0.downcast().expect("an answer has the type that its operation returns")
    }
}
