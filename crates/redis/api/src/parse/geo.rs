//! Commands on places on the earth.

use bytes::Bytes;
use quorate_redis::Reply;
use quorate_redis::collection::{AddCondition, SortedAction};
use quorate_redis::command::Kind;
use quorate_redis::extended::Extended;
use quorate_redis::geo::{Area, Centre, Geo, Order, Output, Point, Search, Unit};
use quorate_redis::number::parse_integer;
use quorate_redis::score::Score;

use super::hashes::{get, named};
use super::sorted_sets::sorted;
use super::words::{Parsed, Request, SYNTAX, integer};
use crate::answer::{self, Form, Teller};
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};

/// The size of an area around a centre.
#[derive(Clone, Copy)]
enum Size {
    Radius(Score),
    WidthAndHeight(Score, Score),
}

/// What the words of a search have said so far.
#[derive(Default)]
struct Options {
    centre: Option<Centre>,
    size: Option<Size>,
    vertices: Option<Vec<Point>>,
    unit: Unit,
    order: Order,
    limit: Option<u64>,
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_point: bool,
    to: Option<Bytes>,
    as_distances: bool,
}

pub(crate) fn geopos(request: &Request) -> Parsed {
    Ok(named(Kind::SortedSet, request, get(&request[2..]), Form::Own(Teller(tell_points))))
}

pub(crate) fn geohash(request: &Request) -> Parsed {
    Ok(named(Kind::SortedSet, request, get(&request[2..]), Form::Own(Teller(tell_hashes))))
}

/// `GEOADD key [NX | XX] [CH] longitude latitude member …`
pub(crate) fn add(request: &Request) -> Parsed {
    let (mut condition, mut counts_changed) = (AddCondition::default(), false);
    let mut rest = &request[2..];
    while let [option, others @ ..] = rest {
        match option.to_ascii_lowercase().as_slice() {
            b"nx" => condition.only_new = true,
            b"xx" => condition.only_existing = true,
            b"ch" => counts_changed = true,
            _ => break,
        }
        rest = others;
    }
    let (places @ [_, ..], []) = rest.as_chunks::<3>() else { return Err(SYNTAX) };
    if condition.only_new && condition.only_existing {
        return Err(SYNTAX);
    }
    let scored = |[east, north, name]: &[Bytes; 3]| Ok((point(east, north)?.score(), name.clone()));
    let members = places.iter().map(scored).collect::<Result<_, ErrorText>>()?;
    Ok(sorted(request, SortedAction::Add { members, condition, counts_changed }, Form::Plain))
}

/// `GEODIST key member member [unit]`
pub(crate) fn distance(request: &Request) -> Parsed {
    let unit = match &request[4..] {
        [] => Unit::Metre,
        [name] => unit(name)?,
        _ => return Err(SYNTAX),
    };
    let members = (request[2].clone(), request[3].clone());
    let command = Extended::Geo(Geo::Distance { key: request[1].clone(), members, unit });
    Ok(Keyed::told(command.into(), Form::Own(Teller(tell_detail))))
}

/// `GEOSEARCH`, `GEOSEARCHSTORE`, and their older forms, which have the centre and the radius at fixed places.
pub(crate) fn search(request: &Request) -> Parsed {
    let name = request.name;
    let mut options = Options::default();
    let (key, mut rest) = match (name, &request[1..]) {
        ("geosearch", [key, rest @ ..]) => (key, rest),
        ("geosearchstore", [to, key, rest @ ..]) => {
            options.to = Some(to.clone());
            (key, rest)
        }
        ("georadius" | "georadius_ro", [key, east, north, radius, unit, rest @ ..]) => {
            options.centre = Some(Centre::Point(point(east, north)?));
            options.take_radius(radius, unit)?;
            (key, rest)
        }
        (_, [key, member, radius, unit, rest @ ..]) => {
            options.centre = Some(Centre::Member(member.clone()));
            options.take_radius(radius, unit)?;
            (key, rest)
        }
        _ => return Err(SYNTAX),
    };
    while let [option, others @ ..] = rest {
        rest = options.take(name, &option.to_ascii_lowercase(), others)?;
    }
    let search = options.into_search(name, &request[0], key.clone())?;
    Ok(Keyed::told(Extended::Geo(Geo::Search(search)).into(), Form::Own(Teller(tell_found))))
}

impl Options {
    /// Takes an option of the command `name` in, and returns the words that follow its arguments.
    fn take<'a>(
        &mut self,
        name: &str,
        option: &[u8],
        words: &'a [Bytes],
    ) -> Result<&'a [Bytes], ErrorText> {
        match (option, words) {
            (b"withdist", _) => self.with_distance = true,
            (b"withhash", _) => self.with_hash = true,
            (b"withcoord", _) => self.with_point = true,
            (b"any", _) => self.takes_any = true,
            (b"asc", _) => self.order = Order::Nearest,
            (b"desc", _) => self.order = Order::Farthest,
            (b"count", [count, rest @ ..]) => {
                let count = u64::try_from(integer(count)?).ok().filter(|count| *count > 0);
                self.limit = Some(count.ok_or("ERR COUNT must be > 0")?);
                return Ok(rest);
            }
            (b"store" | b"storedist", [to, rest @ ..])
                if matches!(name, "georadius" | "georadiusbymember") =>
            {
                (self.to, self.as_distances) = (Some(to.clone()), option == b"storedist");
                return Ok(rest);
            }
            (b"storedist", _) if name == "geosearchstore" => self.as_distances = true,
            _ if name.starts_with("geosearch") => return self.take_area(option, words),
            _ => return Err(SYNTAX),
        }
        Ok(words)
    }

    /// The same for an option that says where to search. It may repeat an earlier one, but not contradict it.
    fn take_area<'a>(
        &mut self,
        option: &[u8],
        words: &'a [Bytes],
    ) -> Result<&'a [Bytes], ErrorText> {
        if self.vertices.is_some() && option != b"bypolygon" {
            return Err(SYNTAX);
        }
        match (option, words, &self.centre, self.size) {
            (b"frommember", [member, rest @ ..], None | Some(Centre::Member(_)), _) => {
                self.centre = Some(Centre::Member(member.clone()));
                Ok(rest)
            }
            (b"fromlonlat", [east, north, rest @ ..], None | Some(Centre::Point(_)), _) => {
                self.centre = Some(Centre::Point(point(east, north)?));
                Ok(rest)
            }
            (b"byradius", [radius, unit, rest @ ..], _, None | Some(Size::Radius(_))) => {
                self.take_radius(radius, unit)?;
                Ok(rest)
            }
            (
                b"bybox",
                [width, height, name, rest @ ..],
                _,
                None | Some(Size::WidthAndHeight(..)),
            ) => {
                let width = Score::parse(width).ok_or("ERR need numeric width")?;
                let height = Score::parse(height).ok_or("ERR need numeric height")?;
                if width.min(height) < Score::ZERO {
                    return Err("ERR height or width cannot be negative".into());
                }
                (self.size, self.unit) = (Some(Size::WidthAndHeight(width, height)), unit(name)?);
                Ok(rest)
            }
            (b"bypolygon", [count, rest @ ..], None, None) if rest.len() > 1 => {
                let count = parse_integer(count).ok_or("ERR invalid number of vertices")?;
                let pairs = rest.as_chunks::<2>().0;
                let count = usize::try_from(count).ok().filter(|it| (3..=pairs.len()).contains(it));
                let count = count.ok_or("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")?;
                let vertices = pairs[..count].iter().map(|[east, north]| point(east, north));
                self.vertices = Some(vertices.collect::<Result<_, _>>()?);
                Ok(&rest[2 * count..])
            }
            _ => Err(SYNTAX),
        }
    }

    fn take_radius(&mut self, radius: &[u8], name: &[u8]) -> Result<(), ErrorText> {
        let radius = Score::parse(radius).ok_or("ERR need numeric radius")?;
        if radius < Score::ZERO {
            return Err("ERR radius cannot be negative".into());
        }
        (self.size, self.unit) = (Some(Size::Radius(radius)), unit(name)?);
        Ok(())
    }

    /// The search, if the options fit together. `spelled` is the command's name as the client wrote it.
    fn into_search(self, name: &str, spelled: &[u8], key: Bytes) -> Result<Search, ErrorText> {
        let (distance, hash, point) = (self.with_distance, self.with_hash, self.with_point);
        let output = match self.to {
            None => Output::Tell { distance, hash, point },
            Some(_) if distance || hash || point => {
                let what = if name == "geosearchstore" {
                    "GEOSEARCHSTORE"
                } else {
                    "STORE option in GEORADIUS"
                };
                let options = "WITHDIST, WITHHASH and WITHCOORD options";
                return Err(format!("ERR {what} is not compatible with {options}").into());
            }
            Some(to) => Output::Keep { to, as_distances: self.as_distances },
        };
        let lacks = |options: &str| {
            let name = String::from_utf8_lossy(spelled);
            Err(format!("ERR exactly one of {options} can be specified for {name}").into())
        };
        let area = match (self.vertices, self.centre, self.size) {
            (Some(vertices), ..) => Area::Polygon { vertices },
            (_, None, _) => return lacks("FROMMEMBER or FROMLONLAT"),
            (_, _, None) => return lacks("BYRADIUS, BYBOX and BYPOLYGON"),
            (_, Some(centre), Some(Size::Radius(radius))) => Area::Circle { centre, radius },
            (_, Some(centre), Some(Size::WidthAndHeight(width, height))) => {
                Area::Rectangle { centre, width, height }
            }
        };
        let order = match (self.order, self.limit, self.takes_any) {
            (_, None, true) => return Err("ERR the ANY argument requires COUNT argument".into()),
            (Order::Scores, Some(_), false) => Order::Nearest,
            (order, ..) => order,
        };
        let limit = self.limit.unwrap_or(u64::MAX);
        Ok(Search { key, area, unit: self.unit, order, limit, takes_any: self.takes_any, output })
    }
}

fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, ErrorText> {
    let degrees = |text| Score::parse(text).map(Score::get).ok_or("ERR value is not a valid float");
    let (east, north) = (degrees(longitude)?, degrees(latitude)?);
    let outside = || format!("ERR invalid longitude,latitude pair {east:.6},{north:.6}").into();
    Point::new(east, north).ok_or_else(outside)
}

fn unit(name: &[u8]) -> Result<Unit, ErrorText> {
    match name.to_ascii_lowercase().as_slice() {
        b"m" => Ok(Unit::Metre),
        b"km" => Ok(Unit::Kilometre),
        b"ft" => Ok(Unit::Foot),
        b"mi" => Ok(Unit::Mile),
        _ => Err("ERR unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

/// Tells each of a list with a function.
fn tell_each(reply: Reply, tell: fn(Reply) -> Value) -> Value {
    match reply {
        Reply::List(replies) => Value::Array(replies.into_iter().map(tell).collect()),
        reply => answer::value(reply, Form::Plain),
    }
}

fn tell_points(scores: Reply) -> Value {
    tell_each(scores, |score| {
        let Reply::Score(score) = score else { return Value::NullArray };
        let point = Point::of_score(score);
        Value::Array([point.longitude(), point.latitude()].map(coordinate).into())
    })
}

fn tell_hashes(scores: Reply) -> Value {
    tell_each(scores, |score| match score {
        Reply::Score(score) => Value::bulk(Point::of_score(score).geohash()),
        _ => Value::Null,
    })
}

fn tell_found(reply: Reply) -> Value {
    match reply {
        Reply::Value(centre) => {
            Value::error(format!("ERR member {} does not exist", String::from_utf8_lossy(&centre)))
        }
        members => tell_each(members, |member| tell_each(member, tell_detail)),
    }
}

/// A distance, a pair of coordinates, or anything plain.
fn tell_detail(detail: Reply) -> Value {
    match detail {
        Reply::Score(distance) => Value::bulk(format!("{:.4}", distance.get())),
        point => tell_each(point, |degrees| match degrees {
            Reply::Score(degrees) => coordinate(degrees),
            _ => Value::Null,
        }),
    }
}

/// Degrees to 17 places, without the zeros at their end.
fn coordinate(degrees: Score) -> Value {
    let text = format!("{:.17}", degrees.get());
    Value::Decimal(text.trim_end_matches('0').trim_end_matches('.').to_owned())
}
