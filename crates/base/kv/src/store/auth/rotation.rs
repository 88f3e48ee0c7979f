//! Replaces the key that signs tokens, and knows whether the key has left the cluster.

use std::sync::Arc;

use bytes::Bytes;

use super::records;
use super::table::AuthTable;
use crate::auth::TokenKey;
use crate::auth::rotation::{KeyRotation, Withhold};
use crate::error::Error;
use crate::store::Store;

impl AuthTable {
    /// Whether this cluster has ever replaced its key. A restore forgets that.
    pub fn has_rotated_key(&self) -> bool {
        self.settings.has_rotated_key
    }

    /// Whether an earlier version may have written the present key to an archive without encryption.
    pub fn is_key_archived(&self) -> bool {
        self.settings.is_key_archived
    }

    /// The key and the value of the record about authentication, with a stand-in for the secret. None without a secret.
    pub(in crate::store) fn withheld_record(
        &self,
        withhold: Withhold<'_>,
    ) -> Option<(Bytes, Bytes)> {
        let stand_in = TokenKey(withhold(&self.token_key()?.0));
        let record = records::settings_record(self, Some(&stand_in));
        Some((Bytes::from_static(records::SETTINGS_KEY), record))
    }
}

impl Store {
    /// Notes that the present key [is in an archive](AuthTable::is_key_archived), if there is a key. It needs level 21.
    pub fn note_archived_key(&mut self) {
        if self.auth.is_enabled() {
            Arc::make_mut(&mut self.auth).settings.is_key_archived = true;
            self.keep_settings();
        }
    }

    /// Gives a restored store a provisional key, which is a stand-in for that of its backup.
    pub fn disown_token_key(&mut self, withhold: Withhold<'_>) {
        let before = self.auth.settings.clone();
        let settings = &mut Arc::make_mut(&mut self.auth).settings;
        (settings.has_rotated_key, settings.is_key_archived) = (false, false);
        if let Some((key, _)) = &mut settings.enabled {
            *key = TokenKey(withhold(&key.0));
        }
        if *settings != before {
            self.keep_settings();
        }
    }

    /// An operator's rotation ends all logins, so that no node goes on with a token that it has already checked.
    pub(super) fn rotate_token_key(&mut self, rotation: &KeyRotation) -> Result<(), Error> {
        let ends_logins_before = match rotation.is_first {
            true if self.auth.has_rotated_key() => return Ok(()),
            true => 0,
            false if self.auth.is_enabled() => self.count_change(),
            false => return Err(Error::AuthNotEnabled),
        };
        let settings = &mut Arc::make_mut(&mut self.auth).settings;
        (settings.has_rotated_key, settings.is_key_archived) = (true, false);
        if let Some((key, since)) = &mut settings.enabled {
            (*key, *since) = (TokenKey(rotation.key.clone()), ends_logins_before.max(*since));
        }
        self.keep_settings();
        Ok(())
    }
}
