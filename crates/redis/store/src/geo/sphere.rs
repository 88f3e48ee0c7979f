//! Distances and areas on a sphere.
//!
//! The result of a search may be stored, so all replicas must compute the same bits. The trigonometry is therefore that of the
//! crate `libm`, and not that of the platform.

use std::f64::consts::{FRAC_PI_2, PI};

use libm::{asin, atan2, cos, sin};

use super::Point;
use super::cells::{Extent, LATITUDE_MAX};

/// The radius of the earth that Redis uses.
const EARTH_METRES: f64 = 6_372_797.560_856;

/// A longitude and a latitude in degrees. Unlike a [`Point`] it may be near a pole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    longitude: f64,
    latitude: f64,
}

/// An [`Area`](super::Area) whose centre is known. Lengths are in metres.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape<'a> {
    Circle { centre: Position, radius: f64 },
    Rectangle { centre: Position, width: f64, height: f64 },
    Polygon { centre: Position, vertices: &'a [Point] },
}

impl From<Point> for Position {
    fn from(point: Point) -> Self {
        Position { longitude: point.longitude.get(), latitude: point.latitude.get() }
    }
}

impl Position {
    /// The position in the direction of the mean of some points in space.
    pub(crate) fn mean(points: &[Point]) -> Position {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for point in points.iter().copied().map(Position::from) {
            let (longitude, latitude) = (point.longitude.to_radians(), point.latitude.to_radians());
            x += cos(latitude) * cos(longitude);
            y += cos(latitude) * sin(longitude);
            z += sin(latitude);
        }
        let latitude = atan2(z, (x * x + y * y).sqrt()).to_degrees();
        Position { longitude: atan2(y, x).to_degrees(), latitude }
    }

    /// The metres to another one along a great circle, by the haversine formula.
    pub(crate) fn metres_to(self, other: Position) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let across = sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        if across == 0.0 {
            return EARTH_METRES * (to - from).abs();
        }
        let along = sin((to - from) / 2.0);
        let haversine = along * along + cos(from) * cos(to) * across * across;
        2.0 * EARTH_METRES * asin(haversine.sqrt().min(1.0))
    }

    /// So many radians to each side of it.
    fn extent(self, across: f64, along: f64) -> Extent {
        let (across, along) = (across.to_degrees(), along.to_degrees());
        let (west, east) = (self.longitude - across, self.longitude + across);
        Extent { west, east, south: self.latitude - along, north: self.latitude + along }
    }
}

impl Shape<'_> {
    /// The metres from its centre to a point, if the point is in it.
    pub(crate) fn metres_to(self, point: Point) -> Option<f64> {
        let point = Position::from(point);
        match self {
            Shape::Circle { centre, radius } => {
                Some(centre.metres_to(point)).filter(|metres| *metres <= radius)
            }
            Shape::Rectangle { centre, width, height } => {
                // On the meridian of the centre, and as far north as the point.
                let corner = Position { longitude: centre.longitude, latitude: point.latitude };
                let is_in = centre.metres_to(corner) <= height / 2.0
                    && point.metres_to(corner) <= width / 2.0;
                is_in.then(|| centre.metres_to(point))
            }
            Shape::Polygon { centre, vertices } => {
                is_in_polygon(point, vertices).then(|| centre.metres_to(point))
            }
        }
    }

    /// Degrees between which all its points are.
    pub(crate) fn extent(self) -> Extent {
        match self {
            Shape::Circle { centre, radius } => {
                let angle = radius / EARTH_METRES;
                let across = longitude_angle(angle, centre.latitude);
                centre.extent(across.unwrap_or(PI), angle)
            }
            Shape::Rectangle { centre, width, height } => {
                let along = height / 2.0 / EARTH_METRES;
                // It spans the most longitudes at its edge that is nearer to a pole.
                let edge = (centre.latitude.abs() + along.to_degrees()).min(LATITUDE_MAX);
                let half = longitude_angle(width / 4.0 / EARTH_METRES, edge);
                centre.extent(2.0 * half.unwrap_or(FRAC_PI_2), along)
            }
            Shape::Polygon { vertices, .. } => {
                let empty = Extent { west: 180.0, east: -180.0, south: 90.0, north: -90.0 };
                vertices.iter().copied().map(Position::from).fold(empty, |all, vertex| Extent {
                    west: all.west.min(vertex.longitude),
                    east: all.east.max(vertex.longitude),
                    south: all.south.min(vertex.latitude),
                    north: all.north.max(vertex.latitude),
                })
            }
        }
    }
}

/// How many radians of longitude a circle reaches to each side, if its radius is `angle` radians and its centre is at a latitude.
/// None if it holds a pole, or nearly does.
fn longitude_angle(angle: f64, latitude: f64) -> Option<f64> {
    let sine = sin(angle) / cos(latitude.to_radians());
    (angle < FRAC_PI_2 && sine < 0.999).then(|| asin(sine.max(0.0)))
}

/// Whether a ray from a point to the east crosses an odd number of edges.
fn is_in_polygon(point: Position, vertices: &[Point]) -> bool {
    let ends = vertices.iter().copied().map(Position::from);
    let edges = ends.clone().cycle().skip(1).zip(ends);
    let is_crossed = |(one, other): &(Position, Position)| {
        let (width, height) = (other.longitude - one.longitude, other.latitude - one.latitude);
        (one.latitude > point.latitude) != (other.latitude > point.latitude)
            && point.longitude < width * (point.latitude - one.latitude) / height + one.longitude
    };
    edges.filter(is_crossed).count() % 2 == 1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn point() -> impl Strategy<Value = Point> {
        let longitude = prop_oneof![-180.0..180.0, Just(180.0), Just(-180.0)];
        let latitude = prop_oneof![-LATITUDE_MAX..LATITUDE_MAX, Just(LATITUDE_MAX)];
        (longitude, latitude).prop_map(|(east, north)| Point::new(east, north).unwrap())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        /// Each shape is just large enough for the member, which is the hardest case.
        #[test]
        fn the_scores_of_a_shape_have_all_its_members(member in point(), far in point(), closer in 0..24) {
            let score = member.score();
            let stored = Point::of_score(score);
            let (point, far, share) = (Position::from(stored), Position::from(far), 0.5_f64.powi(closer));
            let centre = Position {
                longitude: point.longitude + (far.longitude - point.longitude) * share,
                latitude: point.latitude + (far.latitude - point.latitude) * share,
            };
            let corner = Position { longitude: centre.longitude, latitude: point.latitude };
            let (width, height) = (2.0 * point.metres_to(corner), 2.0 * centre.metres_to(corner));
            let circle = Shape::Circle { centre, radius: centre.metres_to(point) };
            for shape in [circle, Shape::Rectangle { centre, width, height }] {
                prop_assert!(shape.metres_to(stored).is_some());
                let ranges = shape.extent().scores();
                prop_assert_eq!(ranges.iter().filter(|range| range.contains(&score)).count(), 1);
            }
        }
    }

    #[test]
    fn a_small_circle_has_few_scores_also_at_the_date_line() {
        for longitude in [0.0, 13.4, 180.0] {
            let centre = Position { longitude, latitude: 52.5 };
            let ranges = Shape::Circle { centre, radius: 1000.0 }.extent().scores();
            let cells: f64 = ranges.iter().map(|range| range.end.get() - range.start.get()).sum();
            assert!(cells < 2e8, "{longitude}: {cells}");
        }
    }
}
