//! All keyspaces of one event loop.

use std::any::{Any, TypeId};
use std::ops::DerefMut;

use quorate_multiraft::Groups;
use quorate_multiraft::archive::ArchivedGroups;
use quorate_root::Roots;
use smallvec::SmallVec;

use crate::{KeyspaceHost, Shards};

/// Lists of so many owners of replicas need no allocation. One is made for each message.
const INLINE_OWNERS: usize = 8;

/// The keyspaces of an event loop, in the order of their [list](crate::KeyspaceList).
pub struct Hosts(pub Vec<Box<dyn KeyspaceHost>>);

impl Hosts {
    /// The keyspace of a type.
    pub fn get<T: KeyspaceHost>(&self) -> Option<&T> {
        self.iter().find_map(|it| <dyn Any>::downcast_ref(it))
    }

    /// The keyspace of a type, to be changed.
    pub fn get_mut<T: KeyspaceHost>(&mut self) -> Option<&mut T> {
        self.receiver(TypeId::of::<T>())?.downcast_mut()
    }

    /// The receiver of a call: a keyspace, or this list.
    pub fn receiver(&mut self, wanted: TypeId) -> Option<&mut dyn Any> {
        if wanted == TypeId::of::<Self>() {
            return Some(self);
        }
        self.iter_mut().map(|it| it as &mut dyn Any).find(|it| (**it).type_id() == wanted)
    }

    /// All keyspaces.
    pub fn iter(&self) -> impl Iterator<Item = &dyn KeyspaceHost> {
        self.0.iter().map(|it| &**it)
    }

    /// All keyspaces, to be changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut dyn KeyspaceHost> {
        self.0.iter_mut().map(|it| &mut **it)
    }

    /// The shards of all keyspaces.
    pub fn shards(&self) -> impl Iterator<Item = &Shards> {
        self.iter().filter_map(KeyspaceHost::shards)
    }

    /// The shards of all keyspaces, to be changed.
    pub fn shards_mut(&mut self) -> impl Iterator<Item = &mut Shards> {
        self.iter_mut().filter_map(KeyspaceHost::shards_mut)
    }

    /// Root and the shards: all that has Raft groups.
    pub fn owners<'a>(
        &'a mut self,
        roots: &'a mut Roots,
    ) -> impl DerefMut<Target = [&'a mut dyn Groups]> {
        let mut owners = SmallVec::<[&mut dyn Groups; INLINE_OWNERS]>::new();
        owners.push(roots);
        self.shards_mut().for_each(|it| owners.push(it));
        owners
    }

    /// Root and the keyspaces: all that the archive has.
    pub fn archived<'a>(&'a mut self, roots: &'a mut Roots) -> Vec<&'a mut dyn ArchivedGroups> {
        let mut owners: Vec<&mut dyn ArchivedGroups> = vec![roots];
        owners.extend(self.iter_mut().filter_map(KeyspaceHost::archived));
        owners
    }
}
