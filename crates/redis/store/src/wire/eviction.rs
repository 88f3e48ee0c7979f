//! The bytes of commands on the memory limit.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields};
use super::token::{Reader, put_number};
use crate::eviction::{Eviction, Measure, Policy, Settings};

const USAGE: u8 = 1;
const CONFIGURE: u8 = 2;
const ADOPT: u8 = 3;
const EVICT: u8 = 4;
const REFUSE: u8 = 5;
const IDLE_SECONDS: u8 = 6;
const FREQUENCY: u8 = 7;
const REPORT: u8 = 8;

impl Field for Policy {
    fn put(&self, into: &mut BytesMut) {
        into.put_u8(self.number());
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let value = reader.byte("policy")?.into();
        Policy::from_number(value).ok_or(WireError::Unknown { field: "policy", value })
    }
}

fields!(Settings { version, bytes_max, policy });

impl Field for Eviction {
    fn put(&self, into: &mut BytesMut) {
        match self {
            Eviction::Usage { slot } => {
                into.put_u8(USAGE);
                put_number(into, slot.number().into());
            }
            Eviction::Report { slot, is_beyond } => {
                into.put_u8(REPORT);
                put_number(into, slot.number().into());
                is_beyond.put(into);
            }
            Eviction::Configure { bytes_max, policy } => {
                into.put_u8(CONFIGURE);
                (*bytes_max, *policy).put(into);
            }
            Eviction::Adopt { slot, settings } => {
                into.put_u8(ADOPT);
                put_number(into, slot.number().into());
                settings.put(into);
            }
            Eviction::Evict { victims } => {
                into.put_u8(EVICT);
                victims.put(into);
            }
            Eviction::Refuse { keys } => {
                into.put_u8(REFUSE);
                keys.put(into);
            }
            Eviction::Access { key, measure, known } => {
                into.put_u8(match measure {
                    Measure::IdleSeconds => IDLE_SECONDS,
                    Measure::Frequency => FREQUENCY,
                });
                key.put(into);
                known.put(into);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let field = "kind of command on the memory limit";
        Ok(match reader.byte(field)? {
            USAGE => Eviction::Usage { slot: reader.slot()? },
            REPORT => Eviction::Report { slot: reader.slot()?, is_beyond: Field::take(reader)? },
            CONFIGURE => {
                let (bytes_max, policy) = Field::take(reader)?;
                Eviction::Configure { bytes_max, policy }
            }
            ADOPT => Eviction::Adopt { slot: reader.slot()?, settings: Field::take(reader)? },
            EVICT => Eviction::Evict { victims: Field::take(reader)? },
            REFUSE => Eviction::Refuse { keys: reader.keys()? },
            kind @ (IDLE_SECONDS | FREQUENCY) => {
                let (key, known) = Field::take(reader)?;
                let measure =
                    if kind == FREQUENCY { Measure::Frequency } else { Measure::IdleSeconds };
                Eviction::Access { key, measure, known }
            }
            value => return Err(WireError::Unknown { field, value: value.into() }),
        })
    }
}
