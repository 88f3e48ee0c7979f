//! Commands on places on the earth. A place is a member of a sorted set whose score is the geohash of its [`Point`].
//!
//! So adding places and reading their points are commands on sorted sets. Only what needs distances is here. `cells.rs` has the
//! geohash, and `sphere.rs` the geometry.

pub(crate) mod cells;
pub(crate) mod sphere;

use bytes::Bytes;

use crate::extended::Family;
use crate::score::Score;

/// A command on places on the earth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Geo {
    /// Answers the distance of two members as a score, or `Missing`.
    Distance {
        /// The key of the sorted set.
        key: Bytes,
        /// The members.
        members: (Bytes, Bytes),
        /// The unit of the reply.
        unit: Unit,
    },
    /// Finds the members in an area.
    Search(Search),
}

/// See [`Geo::Search`]. If the centre is a member that the sorted set does not have, nothing happens, and the reply is that name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// The key of the sorted set.
    pub key: Bytes,
    /// Where to look.
    pub area: Area,
    /// The unit of the area's lengths, and of the distances that are told or kept.
    pub unit: Unit,
    /// In which order the members come.
    pub order: Order,
    /// How many members to take at most.
    pub limit: u64,
    /// Whether any members will do, and not only the first in the order.
    pub takes_any: bool,
    /// What becomes of the members.
    pub output: Output,
}

/// A point on the earth, in degrees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    longitude: Score,
    latitude: Score,
}

/// A part of the earth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Area {
    /// The points up to a distance from a centre.
    Circle {
        /// The centre.
        centre: Centre,
        /// The distance.
        radius: Score,
    },
    /// The points up to half a width east or west, and half a height north or south of a centre.
    Rectangle {
        /// The centre.
        centre: Centre,
        /// The width.
        width: Score,
        /// The height.
        height: Score,
    },
    /// The points in a polygon whose edges are straight on a map of longitudes and latitudes. Its centre is the mean of its
    /// vertices.
    Polygon {
        /// The vertices in order.
        vertices: Vec<Point>,
    },
}

/// From where distances are measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Centre {
    /// A point.
    Point(Point),
    /// The point of a member.
    Member(Bytes),
}

/// A unit of length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unit {
    /// 1 m.
    #[default]
    Metre,
    /// 1,000 m.
    Kilometre,
    /// 0.3048 m.
    Foot,
    /// 1,609.34 m, as in Redis.
    Mile,
}

/// The order of the members that were found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// That of the sorted set.
    #[default]
    Scores,
    /// The nearest first.
    Nearest,
    /// The farthest first.
    Farthest,
}

/// What becomes of the members that were found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// They are told: each as its name, or as a list of its name and the details that were asked for, in this order.
    Tell {
        /// Its distance from the centre, as a score.
        distance: bool,
        /// Its geohash, as an integer.
        hash: bool,
        /// Its longitude and latitude, as a list of scores.
        point: bool,
    },
    /// They are kept as another sorted set, and its length is told.
    Keep {
        /// The key that is written over.
        to: Bytes,
        /// Whether the scores are the distances, and not the geohashes.
        as_distances: bool,
    },
}

impl Point {
    /// The point with these coordinates, if it is on the map: see `cells.rs`.
    pub fn new(longitude: f64, latitude: f64) -> Option<Point> {
        if longitude.abs() > cells::LONGITUDE_MAX || latitude.abs() > cells::LATITUDE_MAX {
            return None;
        }
        Some(Point { longitude: Score::new(longitude)?, latitude: Score::new(latitude)? })
    }

    /// Degrees east of Greenwich.
    pub fn longitude(self) -> Score {
        self.longitude
    }

    /// Degrees north of the equator.
    pub fn latitude(self) -> Score {
        self.latitude
    }
}

impl Unit {
    pub(crate) fn metres(self) -> f64 {
        match self {
            Unit::Metre => 1.0,
            Unit::Kilometre => 1000.0,
            Unit::Foot => 0.3048,
            Unit::Mile => 1609.34,
        }
    }
}

impl Family for Geo {
    fn is_read(&self) -> bool {
        !matches!(self, Geo::Search(Search { output: Output::Keep { .. }, .. }))
    }

    fn gives_values(&self) -> bool {
        matches!(self, Geo::Search(Search { output: Output::Tell { .. }, .. }))
    }

    fn takes_room(&self) -> bool {
        !self.is_read()
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        let (Geo::Distance { key, .. } | Geo::Search(Search { key, .. })) = self;
        visit(key);
        if let Geo::Search(Search { output: Output::Keep { to, .. }, .. }) = self {
            visit(to);
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Geo::Distance { members, .. } => members.0.len() + members.1.len(),
            Geo::Search(search) => match &search.area {
                Area::Circle { centre, .. } | Area::Rectangle { centre, .. } => match centre {
                    Centre::Member(member) => member.len(),
                    Centre::Point(_) => 0,
                },
                Area::Polygon { vertices } => size_of_val(&vertices[..]),
            },
        }
    }
}
