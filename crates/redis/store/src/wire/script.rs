//! The bytes of commands on scripts and functions.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, variants};
use super::token::Reader;
use crate::database::Database;
use crate::script::{Call, Scope, Script};

variants!(Script, "kind of command on scripts" {
    1 => Keep { digest, source },
    2 => Fetch { digest },
    3 => Flush {},
    4 => Catalog { known },
    5 => SetCatalog { replaces, catalog },
    = 6 => Call(call),
});

/// The flags of a call. A stamp and the rules follow them.
const READ_ONLY: u8 = 1;
const SHARD_SCOPE: u8 = 2;
const STAMPED: u8 = 4;
const RESTRICTED: u8 = 8;
/// The high four bits are the number of its database.
const DATABASE_SHIFT: u8 = 4;
/// No bit is left, so this flag follows the hexadecimal digest. It needs no feature level: a version that does not know it uses
/// the digest only to find the compiled text, and reports no reads.
const REPORTS_READS: &[u8] = b"+";

impl Field for Call {
    fn put(&self, into: &mut BytesMut) {
        self.source.put(into);
        match self.reports_reads {
            true => Bytes::from([&self.digest[..], REPORTS_READS].concat()).put(into),
            false => self.digest.put(into),
        }
        self.function.put(into);
        self.keys.put(into);
        self.anchor.put(into);
        self.arguments.put(into);
        let scope = if self.scope == Scope::Shard { SHARD_SCOPE } else { 0 };
        let flags =
            scope | self.stamp.map_or(0, |_| STAMPED) | self.database.number() << DATABASE_SHIFT;
        let flags = flags | self.rules.as_ref().map_or(0, |_| RESTRICTED);
        into.put_u8(if self.is_read_only { flags | READ_ONLY } else { flags });
        self.stamp.iter().for_each(|stamp| stamp.put(into));
        self.rules.iter().for_each(|rules| rules.put(into));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let mut call = Call {
            source: Field::take(reader)?,
            digest: Field::take(reader)?,
            function: Field::take(reader)?,
            keys: Field::take(reader)?,
            anchor: Field::take(reader)?,
            arguments: Field::take(reader)?,
            ..Call::default()
        };
        if let Some(length) = call.digest.strip_suffix(REPORTS_READS).map(<[u8]>::len) {
            call.digest.truncate(length);
            call.reports_reads = true;
        }
        let flags = reader.byte("flags of a call")?;
        let scope = if flags & SHARD_SCOPE == 0 { Scope::Slot } else { Scope::Shard };
        let database = Database::new(flags >> DATABASE_SHIFT).unwrap_or_default();
        let stamp = (flags & STAMPED != 0).then(|| Field::take(reader)).transpose()?;
        let rules = (flags & RESTRICTED != 0).then(|| Field::take(reader)).transpose()?;
        Ok(Call { is_read_only: flags & READ_ONLY != 0, scope, database, stamp, rules, ..call })
    }
}
