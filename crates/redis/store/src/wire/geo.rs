//! The bytes of commands on places on the earth.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::geo::{Area, Centre, Geo, Order, Output, Point, Search, Unit};
use crate::score::Score;

variants!(Geo, "kind of command on places" {
    1 => Distance { key, members, unit },
    = 2 => Search(search),
});

fields!(Search { key, area, unit, order, limit, takes_any, output });

variants!(Area, "area" {
    1 => Circle { centre, radius },
    2 => Rectangle { centre, width, height },
    3 => Polygon { vertices },
});

variants!(Centre, "centre" {
    = 1 => Point(point),
    = 2 => Member(member),
});

variants!(Unit, "unit" {
    1 => Metre {},
    2 => Kilometre {},
    3 => Foot {},
    4 => Mile {},
});

variants!(Order, "order" {
    1 => Scores {},
    2 => Nearest {},
    3 => Farthest {},
});

variants!(Output, "output" {
    1 => Tell { distance, hash, point },
    2 => Keep { to, as_distances },
});

impl Field for Point {
    fn put(&self, into: &mut BytesMut) {
        (self.longitude(), self.latitude()).put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (longitude, latitude): (Score, Score) = Field::take(reader)?;
        let unknown = WireError::Unknown { field: "point", value: latitude.get().to_bits() };
        Point::new(longitude.get(), latitude.get()).ok_or(unknown)
    }
}
