//! Carries out commands on places on the earth. A search reads only the members in the cells around its area.

use std::cmp::Reverse;

use bytes::Bytes;

use super::Store;
use super::budget::Purpose;
use super::elements::{Elements, Outcome};
use crate::command::{Kind, UnixMillis};
use crate::geo::sphere::{Position, Shape};
use crate::geo::{Area, Centre, Geo, Order, Output, Point, Search};
use crate::large::overhead_bytes;
use crate::reply::{Refusal, Reply};
use crate::score::Score;

/// To test a point against so many edges of a polygon counts as much as a look at one more element.
const EDGES_PER_ELEMENT: usize = 32;

/// A member that a search has found.
struct Hit {
    name: Bytes,
    score: Score,
    /// From the centre, in the unit of the search.
    distance: Score,
}

/// What a search has found, or the name of its centre if that is no member.
type Hits = Result<Vec<Hit>, Bytes>;

impl Store {
    pub(super) fn read_geo(&self, now: UnixMillis, command: &Geo) -> Outcome {
        match command {
            Geo::Distance { key, members, unit } => {
                let set = self.look(now, Kind::SortedSet, key)?;
                let Some(set) = set else { return Ok(Reply::Missing) };
                let ends = self.position(&set, &members.0)?.zip(self.position(&set, &members.1)?);
                let distance = ends.map(|(one, other)| one.metres_to(other) / unit.metres());
                Ok(distance.and_then(Score::new).map_or(Reply::Missing, Reply::Score))
            }
            Geo::Search(search) => {
                let Output::Tell { distance, hash, point } = search.output else {
                    return Err(Refusal::Unsupported.into());
                };
                let tell = |hit: Hit| hit.tell(distance, hash, point);
                Ok(match self.search_area(now, search)? {
                    Ok(hits) => Reply::List(hits.into_iter().map(tell).collect()),
                    Err(centre) => Reply::Value(centre),
                })
            }
        }
    }

    pub(super) fn change_geo(&mut self, command: &Geo) -> Outcome {
        let Geo::Search(search @ Search { output: Output::Keep { to, as_distances }, .. }) =
            command
        else {
            return Err(Refusal::Unsupported.into());
        };
        let scored = |hit: Hit| (hit.name, if *as_distances { hit.distance } else { hit.score });
        match self.search_area(self.meta.now, search)? {
            Ok(hits) => self.keep_scored(to, hits.into_iter().map(scored).collect()),
            Err(centre) => Ok(Reply::Value(centre)),
        }
    }

    /// Where a member is, if it is one.
    fn position(&self, set: &Elements, member: &[u8]) -> Outcome<Option<Position>> {
        Ok(self.score(set, member)?.map(|score| Point::of_score(score).into()))
    }

    fn search_area(&self, now: UnixMillis, search: &Search) -> Outcome<Hits> {
        let Some(set) = self.look(now, Kind::SortedSet, &search.key)? else {
            return Ok(Ok(Vec::new()));
        };
        let metres = |length: &Score| length.get() * search.unit.metres();
        let locate = |centre: &Centre| -> Outcome<Result<Position, Bytes>> {
            Ok(match centre {
                Centre::Point(point) => Ok((*point).into()),
                Centre::Member(name) => self.position(&set, name)?.ok_or_else(|| name.clone()),
            })
        };
        let shape = match &search.area {
            Area::Circle { centre, radius } => {
                locate(centre)?.map(|centre| Shape::Circle { centre, radius: metres(radius) })
            }
            Area::Rectangle { centre, width, height } => {
                let (width, height) = (metres(width), metres(height));
                locate(centre)?.map(|centre| Shape::Rectangle { centre, width, height })
            }
            Area::Polygon { vertices } => {
                Ok(Shape::Polygon { centre: Position::mean(vertices), vertices })
            }
        };
        let mut hits = match shape {
            Ok(shape) => self.hits_in(&set, shape, search)?,
            Err(centre) => return Ok(Err(centre)),
        };
        match search.order {
            Order::Scores => {}
            Order::Nearest => hits.sort_by_key(|hit| hit.distance),
            Order::Farthest => hits.sort_by_key(|hit| Reverse(hit.distance)),
        }
        hits.truncate(usize::try_from(search.limit).unwrap_or(usize::MAX));
        Ok(Ok(hits))
    }

    /// The members in a shape, in the order of their scores.
    fn hits_in(&self, set: &Elements, shape: Shape, search: &Search) -> Outcome<Vec<Hit>> {
        let edges_work = match shape {
            Shape::Polygon { vertices, .. } => (vertices.len() / EDGES_PER_ELEMENT) as u64,
            _ => 0,
        };
        let (mut hits, mut bytes, passed_before) = (Vec::new(), 0, self.passed.get());
        for scores in shape.extent().scores() {
            for member in self.members_scored(set, scores)? {
                self.passed.set(self.passed.get() + edges_work);
                self.check_visits(self.passed.get() - passed_before)?;
                if edges_work > 0 && self.visits_any_number() {
                    // Each of these takes as long as the visit of a record, so a long search leaves the event loop.
                    self.pending.budget.count_computation(edges_work << 10);
                }
                let (name, score) = member?;
                let metres = shape.metres_to(Point::of_score(score));
                let distance = metres.and_then(|metres| Score::new(metres / search.unit.metres()));
                let Some(distance) = distance else { continue };
                let name = self.whole_name(set, name)?;
                bytes += size_of::<Score>() + name.len();
                let purpose = match search.output {
                    Output::Keep { .. } => Purpose::Internal,
                    Output::Tell { .. } => Purpose::Reply,
                };
                purpose.check(self, bytes + overhead_bytes(hits.len() as u64))?;
                hits.push(Hit { name, score, distance });
                if search.takes_any && hits.len() as u64 >= search.limit {
                    return Ok(hits);
                }
            }
        }
        Ok(hits)
    }
}

impl Hit {
    /// See [`Output::Tell`].
    fn tell(self, distance: bool, hash: bool, point: bool) -> Reply {
        if !(distance || hash || point) {
            return Reply::Value(self.name);
        }
        let coordinates = |point: Point| [point.longitude(), point.latitude()].map(Reply::Score);
        let details = [
            Some(Reply::Value(self.name)),
            distance.then_some(Reply::Score(self.distance)),
            hash.then_some(Reply::Integer(self.score.get() as i64)),
            point.then(|| Reply::List(coordinates(Point::of_score(self.score)).into())),
        ];
        Reply::List(details.into_iter().flatten().collect())
    }
}
