//! Stores the earlier behaviours that the cluster keeps.

use std::sync::Arc;

use super::table::AuthTable;
use crate::behaviours::Behaviours;
use crate::store::Store;

impl AuthTable {
    /// The earlier behaviours that the cluster keeps. The set is empty below [their level](crate::behaviours::LEVEL).
    pub fn kept_behaviours(&self) -> Behaviours {
        self.kept
    }
}

impl Store {
    /// This is no change of the users, so their revision stays.
    pub(in crate::store) fn keep_behaviours(&mut self, kept: Behaviours) {
        if self.auth.kept != kept {
            Arc::make_mut(&mut self.auth).kept = kept;
            self.keep_settings();
        }
    }
}
