//! The geohash: a number for each cell of a grid on the map, such that a square of cells is a range of numbers.
//!
//! The map has 2²⁶ columns and as many rows. The geohash of a cell has the bits of its column and of its row in turns (a Z-order
//! curve). Cells whose columns and rows differ only in their last n bits form a square, and their geohashes differ only in the
//! last 2n bits. A search covers its area with a few such squares, and reads one range of scores for each.

use std::ops::{Range, RangeInclusive};

use super::Point;
use crate::score::Score;

pub(super) const LONGITUDE_MAX: f64 = 180.0;
/// The edge of the Web Mercator map.
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;

const AXIS_BITS: u32 = 26;
const CELLS_PER_AXIS: f64 = (1 << AXIS_BITS) as f64;
/// With how many squares an area is covered at most. More of them fit it better, and each takes a seek.
const SQUARES_MAX: u64 = 16;
/// By how many degrees an area is widened, so that rounding never loses a cell.
const MARGIN: f64 = 1e-5;

/// The degrees between which an area lies. Longitudes beyond ±180 continue on the other side of the map.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(super) west: f64,
    pub(super) east: f64,
    pub(super) south: f64,
    pub(super) north: f64,
}

impl Point {
    /// The centre of the cell whose geohash is a score. Any score gives some point.
    pub fn of_score(score: Score) -> Point {
        let hash = score.get() as u64;
        let centre = |index: u64, max: f64| {
            let edge = |index: u64| -max + index as f64 / CELLS_PER_AXIS * (2.0 * max);
            let centre = (edge(index) + edge(index + 1)) / 2.0;
            Score::new(centre.clamp(-max, max)).unwrap_or_default()
        };
        let (column, row) = (even_bits(hash >> 1), even_bits(hash));
        Point { longitude: centre(column, LONGITUDE_MAX), latitude: centre(row, LATITUDE_MAX) }
    }

    /// The geohash of its cell, as a score.
    pub fn score(self) -> Score {
        score_of(self.hash(LATITUDE_MAX))
    }

    /// The geohash as other programs write it: in base 32, for a map that reaches the poles. The last of the 11 digits is 0.
    pub fn geohash(self) -> String {
        const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = self.hash(90.0);
        let digit = |place: u32| DIGITS[(hash >> (2 * AXIS_BITS - 5 * place)) as usize % 32];
        (1..=10).map(digit).chain([b'0']).map(char::from).collect()
    }

    fn hash(self, latitude_max: f64) -> u64 {
        let column = index(self.longitude.get(), LONGITUDE_MAX);
        interleave(column, index(self.latitude.get(), latitude_max))
    }
}

impl Extent {
    /// Ranges of scores, in order, that have all cells in it.
    pub(crate) fn scores(self) -> Vec<Range<Score>> {
        let (west, east) = (self.west - MARGIN, self.east + MARGIN);
        let indexes = |from: f64, to: f64, max: f64| index(from, max)..=index(to, max);
        let rows = indexes(self.south - MARGIN, self.north + MARGIN, LATITUDE_MAX);
        let columns: Vec<_> = [-360.0, 0.0, 360.0]
            .into_iter()
            .filter(|turn| west + turn <= LONGITUDE_MAX && east + turn >= -LONGITUDE_MAX)
            .map(|turn| indexes(west + turn, east + turn, LONGITUDE_MAX))
            .collect();
        let coarse =
            |all: &RangeInclusive<u64>, bits: u32| all.start() >> bits..(all.end() >> bits) + 1;
        let count = |all: &RangeInclusive<u64>, bits: u32| {
            let squares = coarse(all, bits);
            squares.end.saturating_sub(squares.start)
        };
        let squares =
            |bits| count(&rows, bits) * columns.iter().map(|it| count(it, bits)).sum::<u64>();
        let bits = (0..AXIS_BITS).find(|bits| squares(*bits) <= SQUARES_MAX).unwrap_or(AXIS_BITS);
        let mut hashes: Vec<u64> = columns
            .iter()
            .flat_map(|columns| coarse(columns, bits))
            .flat_map(|column| coarse(&rows, bits).map(move |row| interleave(column, row)))
            .collect();
        hashes.sort_unstable();
        hashes.dedup();
        let first_score = |square: u64| score_of(square << (2 * bits));
        let neighbours = hashes.chunk_by(|one, next| one + 1 == *next);
        neighbours.map(|run| first_score(run[0])..first_score(run[0] + run.len() as u64)).collect()
    }
}

/// The column or row of a coordinate on an axis from `-max` to `max`. As in Redis, `max` itself is in one beyond the last.
fn index(degrees: f64, max: f64) -> u64 {
    ((degrees.clamp(-max, max) + max) / (2.0 * max) * CELLS_PER_AXIS) as u64
}

fn score_of(hash: u64) -> Score {
    Score::new(hash as f64).unwrap_or_default()
}

/// The bits of a row at the even places, and those of a column at the odd ones.
fn interleave(column: u64, row: u64) -> u64 {
    let pair = |bit: u32| (column >> bit & 1) << 1 | row >> bit & 1;
    (0..=AXIS_BITS).fold(0, |hash, bit| hash | pair(bit) << (2 * bit))
}

/// The number that the bits at the even places make.
fn even_bits(hash: u64) -> u64 {
    (0..32).fold(0, |number, bit| number | (hash >> (2 * bit) & 1) << bit)
}
