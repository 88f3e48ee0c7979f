//! The bytes of commands on scripts and functions.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, variants};
use super::token::Reader;
use crate::database::Database;
use crate::number::parse_integer;
use crate::script::{Call, Scope, Script};

variants!(Script, "kind of command on scripts" {
    1 => Keep { digest, source },
    2 => Fetch { digest },
    3 => Flush {},
    4 => Catalog { known },
    5 => SetCatalog { replaces, catalog },
    7 => Remember { digest, source },
    = 6 => Call(call),
});

/// The flags of a call. A stamp and the rules follow them.
const READ_ONLY: u8 = 1;
const SHARD_SCOPE: u8 = 2;
const STAMPED: u8 = 4;
const RESTRICTED: u8 = 8;
/// The high four bits are the low bits of its database.
const DATABASE_SHIFT: u8 = 4;
/// No bit is left, so these options follow the hexadecimal digest, in this order. They need no feature level: a version that does
/// not know one uses the digest only to find the compiled text, and ignores the option.
const EXTRA_MS: u8 = b'@';
const REPORTS_COMMANDS: u8 = b'!';
const REPORTS_READS: u8 = b'+';
/// Comes before those options, with a byte for the high bits of a further database. It needs level 19.
const FURTHER_DATABASE: u8 = b'#';
/// Comes before all others. It is sent from level 21 on.
const ALLOWS_OOM: u8 = b'*';

impl Field for Call {
    fn put(&self, into: &mut BytesMut) {
        self.source.put(into);
        digest_with_options(self).put(into);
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
        take_options(&mut call);
        let high_bits = take_database_bits(&mut call.digest);
        call.allows_oom = take_mark(&mut call.digest, ALLOWS_OOM);
        let flags = reader.byte("flags of a call")?;
        let scope = if flags & SHARD_SCOPE == 0 { Scope::Slot } else { Scope::Shard };
        let database = Database::new((high_bits << DATABASE_SHIFT) | (flags >> DATABASE_SHIFT))
            .unwrap_or_default();
        let stamp = (flags & STAMPED != 0).then(|| Field::take(reader)).transpose()?;
        let rules = (flags & RESTRICTED != 0).then(|| Field::take(reader)).transpose()?;
        Ok(Call { is_read_only: flags & READ_ONLY != 0, scope, database, stamp, rules, ..call })
    }
}

fn digest_with_options(call: &Call) -> Bytes {
    let mut digest = call.digest.to_vec();
    digest.extend(call.allows_oom.then_some(ALLOWS_OOM));
    if call.database.is_further() {
        digest.extend([FURTHER_DATABASE, call.database.number() >> DATABASE_SHIFT]);
    }
    if call.extra_ms > 0 {
        digest.push(EXTRA_MS);
        digest.extend_from_slice(call.extra_ms.to_string().as_bytes());
    }
    digest.extend(call.reports_commands.then_some(REPORTS_COMMANDS));
    digest.extend(call.reports_reads.then_some(REPORTS_READS));
    digest.into()
}

/// Takes the high bits of a further database off the end of a digest.
fn take_database_bits(digest: &mut Bytes) -> u8 {
    let [.., FURTHER_DATABASE, bits @ 1..16] = digest[..] else { return 0 };
    digest.truncate(digest.len() - 2);
    bits
}

/// Takes a mark off the end of a digest. Returns whether it was there.
fn take_mark(digest: &mut Bytes, mark: u8) -> bool {
    let has_mark = digest.last() == Some(&mark);
    digest.truncate(digest.len() - usize::from(has_mark));
    has_mark
}

/// Moves the options from the end of a call's digest into its fields.
fn take_options(call: &mut Call) {
    let digest = &mut call.digest;
    call.reports_reads = take_mark(digest, REPORTS_READS);
    call.reports_commands = take_mark(digest, REPORTS_COMMANDS);
    if let Some(at) = digest.iter().rposition(|byte| *byte == EXTRA_MS)
        && let Some(Ok(extra_ms @ 1..)) = parse_integer(&digest[at + 1..]).map(u32::try_from)
    {
        call.extra_ms = extra_ms;
        digest.truncate(at);
    }
}
