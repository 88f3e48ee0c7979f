//! Commands on fields of hashes that expire.

use bytes::Bytes;

use crate::command::{ExpireCondition, Expiry, SetCondition};
use crate::extended::Family;

/// What a command answers for a field that does not exist.
pub const NO_FIELD: i64 = -2;
/// What a command answers for a field that never expires.
pub const NO_DEADLINE: i64 = -1;

/// A command on fields of the hash under a key. All but `Set` answer a list, with a reply for each name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldExpiry {
    /// Tells when fields expire, in milliseconds; or [`NO_FIELD`] or [`NO_DEADLINE`].
    Times {
        /// The key of the hash.
        key: Bytes,
        /// The fields.
        names: Vec<Bytes>,
        /// Whether the times count from now, and not from 1970.
        is_relative: bool,
    },
    /// Changes when fields expire. Answers 1 if it did, 2 if the field has expired by that, 0 if the condition did not hold, or
    /// [`NO_FIELD`]. `Never` answers [`NO_DEADLINE`] for a field that had none.
    Expire {
        /// The key of the hash.
        key: Bytes,
        /// The fields.
        names: Vec<Bytes>,
        /// When they expire from now on.
        expiry: Expiry,
        /// When to leave a field as it is.
        condition: ExpireCondition,
    },
    /// Reads fields, and changes when they expire. A time that has passed deletes them.
    Get {
        /// The key of the hash.
        key: Bytes,
        /// The fields.
        names: Vec<Bytes>,
        /// When they expire from now on.
        expiry: Expiry,
    },
    /// Sets all of some fields and answers 1, or sets none and answers 0.
    Set {
        /// The key of the hash.
        key: Bytes,
        /// Names and values.
        fields: Vec<(Bytes, Bytes)>,
        /// When they expire.
        expiry: Expiry,
        /// What must hold of the key.
        if_key: SetCondition,
        /// What must hold of each of the fields.
        if_fields: SetCondition,
    },
}

impl Family for FieldExpiry {
    fn is_read(&self) -> bool {
        matches!(self, FieldExpiry::Times { .. })
    }

    fn gives_values(&self) -> bool {
        matches!(self, FieldExpiry::Get { .. })
    }

    fn takes_room(&self) -> bool {
        matches!(self, FieldExpiry::Set { .. })
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        let (FieldExpiry::Times { key, .. }
        | FieldExpiry::Expire { key, .. }
        | FieldExpiry::Get { key, .. }
        | FieldExpiry::Set { key, .. }) = self;
        visit(key);
    }

    fn bytes(&self) -> usize {
        match self {
            FieldExpiry::Times { names, .. }
            | FieldExpiry::Expire { names, .. }
            | FieldExpiry::Get { names, .. } => names.iter().map(Bytes::len).sum(),
            FieldExpiry::Set { fields, .. } => {
                fields.iter().map(|(name, value)| name.len() + value.len()).sum()
            }
        }
    }
}
