//! A block with all its ancestors, as HotStuff, proof of work and Casper use it.
//!
//! A real block names its parent by a hash, and a node fetches the ancestors that it lacks. Here a block points to its parent,
//! so a message with a block brings the ancestors along. As with a hash, equal blocks have equal ancestors.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A chain of blocks that begins after the genesis block. Copies share their blocks. Higher chains are ordered after lower ones.
pub struct Chain<B>(Option<Arc<Link<B>>>);

struct Link<B> {
    height: u64,
    block: B,
    parent: Chain<B>,
}

impl<B: Ord> Chain<B> {
    /// This chain with one more block.
    pub fn child(&self, block: B) -> Self {
        Chain(Some(Arc::new(Link { height: self.height() + 1, block, parent: self.clone() })))
    }

    /// The number of blocks after the genesis block.
    pub fn height(&self) -> u64 {
        self.0.as_ref().map_or(0, |link| link.height)
    }

    /// The newest block, unless that is the genesis block.
    pub fn tip(&self) -> Option<&B> {
        self.0.as_ref().map(|link| &link.block)
    }

    /// This chain without its newest block. The genesis block is its own parent.
    pub fn parent(&self) -> &Self {
        self.0.as_ref().map_or(self, |link| &link.parent)
    }

    /// This chain and each shorter one that it extends, down to the genesis block.
    pub fn ancestry(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |chain| chain.0.as_ref().map(|link| &link.parent))
    }

    /// The blocks above a height, the newest first.
    pub fn above(&self, height: u64) -> impl Iterator<Item = &B> {
        self.ancestry().take_while(move |chain| chain.height() > height).filter_map(Chain::tip)
    }

    /// This chain without the blocks above a height.
    pub fn up_to(&self, height: u64) -> &Self {
        self.ancestry().find(|chain| chain.height() <= height).unwrap_or(self)
    }

    /// Whether the other chain is this one, or a prefix of it.
    pub fn extends(&self, other: &Self) -> bool {
        self.up_to(other.height()) == other
    }

    /// Whether neither chain extends the other.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        !self.extends(other) && !other.extends(self)
    }

    /// The height of the newest block that both chains have.
    pub fn common_height(&self, other: &Self) -> u64 {
        let mut pairs =
            self.up_to(other.height()).ancestry().zip(other.up_to(self.height()).ancestry());
        pairs.find(|(own, other)| own == other).map_or(0, |(own, _)| own.height())
    }
}

impl<B> Default for Chain<B> {
    fn default() -> Self {
        Chain(None)
    }
}

impl<B> Clone for Chain<B> {
    fn clone(&self) -> Self {
        Chain(self.0.clone())
    }
}

/// In a loop, because recursion along a long chain would overflow the stack.
impl<B> Drop for Chain<B> {
    fn drop(&mut self) {
        while let Some(mut link) = self.0.take().and_then(Arc::into_inner) {
            self.0 = link.parent.0.take();
        }
    }
}

impl<B: Ord> Ord for Chain<B> {
    fn cmp(&self, other: &Self) -> Ordering {
        let (mut own, mut other) = (self, other);
        while let (Some(a), Some(b)) = (&own.0, &other.0) {
            if Arc::ptr_eq(a, b) {
                break;
            }
            match (a.height, &a.block).cmp(&(b.height, &b.block)) {
                Ordering::Equal => (own, other) = (&a.parent, &b.parent),
                order => return order,
            }
        }
        own.height().cmp(&other.height())
    }
}

impl<B: Ord> PartialOrd for Chain<B> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<B: Ord> PartialEq for Chain<B> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<B: Ord> Eq for Chain<B> {}

impl<B: Ord + Hash> Hash for Chain<B> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.height().hash(hasher);
        self.above(0).for_each(|block| block.hash(hasher));
    }
}

/// As its newest block.
impl<B: Ord + fmt::Debug> fmt::Debug for Chain<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tip() {
            Some(block) => block.fmt(f),
            None => f.write_str("genesis"),
        }
    }
}
