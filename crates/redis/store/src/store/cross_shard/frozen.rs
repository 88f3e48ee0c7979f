//! An engine that is only read: the view under a fork. Its type is erased, so forks are compiled once for all engines.

use std::ops::RangeBounds;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::{Batch, BatchNumber, Engine, MemoryEngine, Result, Size, View};

use crate::store::layout::Bounds;

const READ_ONLY: &str = "a fork keeps its writes in memory";

type Records<'a> = Box<dyn DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> + 'a>;

#[derive(Clone)]
pub(super) struct Frozen(Arc<dyn AnyView>);

trait AnyView: Send + Sync {
    fn record(&self, key: &[u8]) -> Result<Option<Bytes>>;
    fn records(&self, bounds: Bounds) -> Records<'_>;
}

impl Frozen {
    pub(super) fn of(engine: &impl Engine) -> Self {
        Frozen(Arc::new(engine.view()))
    }
}

impl<V: View + Send + Sync> AnyView for V {
    fn record(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.get(key)
    }

    fn records(&self, bounds: Bounds) -> Records<'_> {
        Box::new(self.scan(bounds))
    }
}

impl View for Frozen {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.record(key)
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        self.0.records((range.start_bound().cloned(), range.end_bound().cloned()))
    }
}

impl Engine for Frozen {
    type View = Frozen;
    type Import = <MemoryEngine as Engine>::Import;

    fn view(&self) -> Frozen {
        self.clone()
    }

    fn size(&self) -> Size {
        Size::default()
    }

    fn write(&mut self, _: &mut Batch) -> BatchNumber {
        unreachable!("{READ_ONLY}")
    }

    fn flush(&mut self) {
        unreachable!("{READ_ONLY}")
    }

    fn poll(&mut self) -> Result<BatchNumber> {
        unreachable!("{READ_ONLY}")
    }

    fn import(&mut self) -> Result<Self::Import> {
        unreachable!("{READ_ONLY}")
    }

    fn adopt(&mut self, _: Self::Import) -> Result<()> {
        unreachable!("{READ_ONLY}")
    }
}
