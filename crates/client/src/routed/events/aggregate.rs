//! Aggregates: states that are built from the events of one stream.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{Event, EventLog, Expected, Recorded, version_of};
use crate::routed::{ServiceError, invalid};

/// For how long an update decides again after conflicts.
const PATIENCE: Duration = Duration::from_secs(30);
/// The longest pause after a conflict, in milliseconds.
const PAUSE_MS_MAX: u32 = 200;

/// The state of one stream. Begin with [`EventLog::aggregate`].
pub struct Aggregate<T> {
    pub(super) log: EventLog,
    pub(super) stream: Bytes,
    pub(super) initial: fn() -> T,
    pub(super) apply: fn(T, &Event) -> T,
}

impl<T> Aggregate<T> {
    /// Reads the whole stream, and returns its state.
    pub async fn load(&self) -> Result<T, ServiceError> {
        Ok(self.state_of(&self.log.read(&self.stream, 1, usize::MAX).await?))
    }

    /// Appends the events that `decide` returns, each as its type and its data, and returns the new state. If another writer was
    /// first, it loads and decides again. A call with the `request` of an earlier one appends nothing.
    pub async fn update(
        &self,
        request: &str,
        mut decide: impl FnMut(&T) -> Vec<(Bytes, Bytes)>,
    ) -> Result<T, ServiceError> {
        if request.is_empty() {
            return Err(invalid("the id of a request must not be empty".into()).into());
        }
        // The ids come from the request, never from the version. Equal events of two writers then both count.
        let (id, began) = (|place: usize| format!("{request}/{place}"), Instant::now());
        loop {
            let known = self.log.read(&self.stream, 1, usize::MAX).await?;
            let (state, first_id) = (self.state_of(&known), id(0));
            if known.iter().any(|it| it.event.id == first_id) {
                return Ok(state);
            }
            let decided = decide(&state).into_iter().enumerate();
            let events = Vec::from_iter(
                decided.map(|(place, (kind, data))| Event::new(id(place), kind, data)),
            );
            if events.is_empty() {
                return Ok(state);
            }
            match self
                .log
                .append(&self.stream, Expected::Version(version_of(&known)), &events)
                .await
            {
                // The second means that another attempt of this request has come first, and has decided otherwise.
                Err(ServiceError::WrongVersion { .. } | ServiceError::EventConflict(_))
                    if began.elapsed() < PATIENCE =>
                {
                    let ms = getrandom::u32().unwrap_or_default() % PAUSE_MS_MAX;
                    tokio::time::sleep(Duration::from_millis(ms.into())).await;
                }
                appended => return appended.map(|_| events.iter().fold(state, self.apply)),
            }
        }
    }

    fn state_of(&self, events: &[Recorded]) -> T {
        events.iter().map(|it| &it.event).fold((self.initial)(), self.apply)
    }
}
