//! A store of objects in virtual time. A request takes effect and is answered at separate times, also after its sender's crash.

use std::fmt;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_archive::{ObjectInfo, ObjectStore, Page, StoreError, StoreFuture, StoreOpener};
use quorate_core::{NodeId, SortedMap};
use quorate_node::Node;
use quorate_sim::Clients;
use tokio::sync::oneshot;

use crate::duties::lock;

pub(super) const MANIFESTS: &str = "points/";
const DATA: &str = "data/";
const PAGE_OBJECTS: usize = 16;
const SOON: Duration = Duration::from_millis(1);
const LATE: Duration = Duration::from_secs(4);

type Requests = Arc<Mutex<Vec<StoreRequest>>>;
type StoreEvent = Box<dyn FnOnce(&StoredObjects) + Send>;

/// How the store treats new requests.
#[derive(Clone, Copy)]
pub(crate) enum StoreFault {
    None,
    /// Requests fail, take effect after their failure, and are answered late. There are outages for one machine and for all.
    Random,
    /// All requests of a machine fail.
    ShutsOut(NodeId),
    /// All requests fail.
    IsDown,
    /// All requests for data objects fail.
    RefusesData,
    /// The writes of manifests fail for all but one machine, and take effect four seconds later.
    DelaysManifestsExcept(NodeId),
    /// A write that contains this text is answered four seconds late.
    AnswersLate(&'static str),
}

pub(super) struct SimulatedStore {
    pub(super) objects: Arc<StoredObjects>,
    pub(super) requests: Requests,
    pub(super) fault: StoreFault,
    pub(super) failures: u64,
    /// The end of the last outage, and its machine unless it is for all.
    outage: (Duration, Option<NodeId>),
    events: SortedMap<u64, StoreEvent>,
    last_token: u64,
}

/// The contents of the store. It answers immediately.
#[derive(Default)]
pub(super) struct StoredObjects {
    pub(super) by_name: Mutex<SortedMap<String, Bytes>>,
    /// The change that has not been checked yet.
    pub(super) change: Mutex<Option<ObjectChange>>,
}

pub(super) enum ObjectChange {
    Created(String),
    Altered(String),
    Deleted(String),
}

pub(super) struct StoreRequest {
    machine: NodeId,
    name: String,
    content: Bytes,
    effect: StoreEvent,
    /// Releases the effect's result. The request fails if this is dropped.
    answer: oneshot::Sender<()>,
}

enum Fate {
    AnsweredAfter(Duration),
    Fails,
    FailsAndHappensAfter(Duration),
}

/// The store as one machine reaches it.
#[derive(Clone)]
struct StoreLink {
    machine: NodeId,
    requests: Requests,
}

pub(super) fn opener(machine: NodeId, requests: &Requests) -> Arc<dyn StoreOpener> {
    Arc::new(StoreLink { machine, requests: requests.clone() })
}

/// The result of work on [`StoredObjects`].
pub(super) fn immediately<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().expect("the stored objects answer immediately")
}

impl SimulatedStore {
    /// An empty store whose wake-ups have the tokens after this one.
    pub(super) fn after_token(last_token: u64) -> Self {
        let (objects, requests, outage, events) = Default::default();
        SimulatedStore {
            objects,
            requests,
            fault: StoreFault::None,
            failures: 0,
            outage,
            events,
            last_token,
        }
    }

    pub(super) fn schedule_requests(&mut self, clients: &mut Clients<'_, Node>) {
        let requests = std::mem::take(&mut *lock(&self.requests));
        for request in requests {
            let fate = self.fate(&request, clients);
            let StoreRequest { effect, answer, .. } = request;
            if let Fate::AnsweredAfter(delay) = fate {
                self.schedule(SOON / 2, effect, clients);
                self.schedule(
                    delay,
                    Box::new(move |_| answer.send(()).unwrap_or_default()),
                    clients,
                );
                continue;
            }
            self.failures += 1;
            self.schedule(SOON, Box::new(move |_| drop(answer)), clients);
            if let Fate::FailsAndHappensAfter(delay) = fate {
                self.schedule(delay, effect, clients);
            }
        }
    }

    /// Ignores the tokens of others.
    pub(super) fn wake(&mut self, token: u64) {
        if let Some(event) = self.events.remove(&token) {
            event(&self.objects);
        }
    }

    fn schedule(&mut self, after: Duration, event: StoreEvent, clients: &mut Clients<'_, Node>) {
        self.last_token += 1;
        self.events.insert(self.last_token, event);
        clients.wake_after(after, self.last_token);
    }

    fn fate(&mut self, request: &StoreRequest, clients: &mut Clients<'_, Node>) -> Fate {
        let StoreRequest { machine, name, content, .. } = request;
        let writes_manifest = name.starts_with(MANIFESTS) && !content.is_empty();
        match self.fault {
            StoreFault::Random => self.draw_fate(*machine, clients),
            StoreFault::ShutsOut(victim) if victim == *machine => Fate::Fails,
            StoreFault::IsDown => Fate::Fails,
            StoreFault::RefusesData if name.starts_with(DATA) => Fate::Fails,
            StoreFault::DelaysManifestsExcept(spared) if writes_manifest && spared != *machine => {
                Fate::FailsAndHappensAfter(LATE)
            }
            StoreFault::AnswersLate(text)
                if content.windows(text.len()).any(|it| it == text.as_bytes()) =>
            {
                Fate::AnsweredAfter(LATE)
            }
            _ => Fate::AnsweredAfter(SOON),
        }
    }

    fn draw_fate(&mut self, machine: NodeId, clients: &mut Clients<'_, Node>) -> Fate {
        let (now, rng) = (clients.now().since_start(), clients.rng());
        if now >= self.outage.0 && rng.below(150) == 0 {
            self.outage =
                (now + rng.duration(&(SOON..2 * LATE)), (rng.below(2) == 0).then_some(machine));
        }
        let delay = rng.duration_by_magnitude(&(SOON..LATE));
        match rng.below(40) {
            _ if now < self.outage.0 && self.outage.1.is_none_or(|it| it == machine) => Fate::Fails,
            0 => Fate::Fails,
            1 => Fate::FailsAndHappensAfter(delay),
            2..6 => Fate::AnsweredAfter(SOON + delay),
            _ => Fate::AnsweredAfter(SOON),
        }
    }
}

impl StoreLink {
    fn send<T: Send + 'static>(
        &self,
        name: &str,
        content: Bytes,
        run: impl FnOnce(&StoredObjects, &str, Bytes) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'static, T> {
        let ((done, result), (answer, answered)) = (oneshot::channel(), oneshot::channel());
        let (object, bytes) = (name.to_owned(), content.clone());
        let effect: StoreEvent =
            Box::new(move |objects| drop(done.send(run(objects, &object, bytes))));
        lock(&self.requests).push(StoreRequest {
            machine: self.machine,
            name: name.into(),
            content,
            effect,
            answer,
        });
        Box::pin(async move {
            match answered.await {
                Ok(()) => result.await.expect("the effect precedes the answer"),
                Err(_) => Err(StoreError::Unavailable("a simulated fault".into())),
            }
        })
    }
}

impl ObjectStore for StoreLink {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.send(name, bytes, |objects, name, bytes| immediately(objects.put(name, bytes)))
    }

    fn put_if_absent<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.send(name, bytes, |objects, name, bytes| {
            immediately(objects.put_if_absent(name, bytes))
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        self.send(name, Bytes::new(), |objects, name, _| immediately(objects.get(name)))
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> StoreFuture<'a, Page> {
        let after = after.map(str::to_owned);
        self.send(folder, Bytes::new(), move |objects, folder, _| {
            immediately(objects.list(folder, after.as_deref()))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        self.send(name, Bytes::new(), |objects, name, _| immediately(objects.delete(name)))
    }
}

impl StoreOpener for StoreLink {
    fn open(&self, _: &str) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(Arc::new(self.clone()))
    }
}

impl fmt::Debug for StoreLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the store of {}", self.machine)
    }
}

impl ObjectStore for StoredObjects {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        *lock(&self.change) = match lock(&self.by_name).insert(name.into(), bytes.clone()) {
            Some(before) => (before != bytes).then(|| ObjectChange::Altered(name.into())),
            None => Some(ObjectChange::Created(name.into())),
        };
        ready(Ok(())).boxed()
    }

    fn put_if_absent<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        if lock(&self.by_name).get(name).is_some_and(|it| *it != bytes) {
            return ready(Err(StoreError::AlreadyExists(name.into()))).boxed();
        }
        self.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        ready(
            lock(&self.by_name).get(name).cloned().ok_or_else(|| StoreError::NotFound(name.into())),
        )
        .boxed()
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> StoreFuture<'a, Page> {
        let all = lock(&self.by_name);
        let listed =
            all.iter().filter(|(name, _)| name.starts_with(folder) && Some(name.as_str()) > after);
        let listed = listed
            .map(|(name, bytes)| ObjectInfo { name: name.clone(), bytes: bytes.len() as u64 });
        let objects = Vec::from_iter(listed.take(PAGE_OBJECTS));
        ready(Ok(Page { has_more: objects.len() == PAGE_OBJECTS, objects })).boxed()
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        *lock(&self.change) =
            lock(&self.by_name).remove(name).map(|_| ObjectChange::Deleted(name.into()));
        ready(Ok(())).boxed()
    }
}
