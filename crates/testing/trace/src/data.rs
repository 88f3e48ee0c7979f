//! The model as JSON, for the scripts that draw it: `page.js`, and the lab's page.

use crate::json::Json;
use crate::label::{is_refusal, plain};
use crate::log::{Clock, Reach, Why};
use crate::model::{Fate, MarkKind, Model, SpanKind};
use crate::portrait::Fact;

/// The model, in the order in which scripts read it.
pub(crate) fn data(model: &Model) -> String {
    let mut json = Json::default();
    json.group('{', '}', |json| {
        json.field("timed");
        json.flag(model.clock == Clock::Virtual);
        json.field("delay");
        json.number(model.delay);
        json.field("lanes");
        strings(json, &model.lanes);
        json.field("roles");
        strings(json, &model.roles);
        json.field("kinds");
        each(json, &model.kinds, |json, kind| {
            json.string(&kind.name);
            json.flag(kind.is_timer);
            json.flag(kind.is_routine);
            json.number(kind.count as u64);
            json.flag(kind.is_shown);
            json.flag(is_refusal(&kind.name));
        });
        json.field("rows");
        each(json, &model.rows, |json, row| {
            json.number(row.at);
            json.number(row.lane.map_or(-1, |lane| lane as i64));
            strings(json, &row.lines);
            json.string(&row.view);
            json.string(&row.told.sentence);
            json.flag(row.told.is_quiet);
        });
        json.field("arrows");
        each(json, &model.arrows, |json, arrow| {
            json.number(arrow.from as u64);
            json.number(arrow.to as u64);
            json.number(arrow.sent);
            json.number(arrow.ends);
            json.number(arrow.kind as u64);
            json.string(&plain(&arrow.label));
            json.number(match arrow.fate {
                Fate::Arrived => 0,
                Fate::Pending => 1,
                Fate::Lost(Why::Cut) => 2,
                Fate::Lost(Why::Dropped) => 3,
                Fate::Lost(Why::Down) => 4,
                Fate::Lost(Why::Unread) => 5,
                Fate::Lost(Why::Reset) => 6,
            });
            json.flag(arrow.is_copy);
            json.string(&arrow.value);
        });
        marks(json, model);
        spans(json, model);
    });
    json.into_text()
}

fn marks(json: &mut Json, model: &Model) {
    json.field("marks");
    each(json, &model.marks, |json, mark| {
        json.number(mark.row);
        json.number(mark.lane.map_or(-1, |lane| lane as i64));
        let (name, number) = match &mark.kind {
            MarkKind::Fire(kind) => ("fire", *kind as i64),
            MarkKind::Ask => ("ask", 0),
            MarkKind::Reply => ("reply", 0),
            MarkKind::Boot => ("boot", 0),
            MarkKind::Crash => ("crash", 0),
            MarkKind::Persist(durable) => ("persist", durable.map_or(-2, i64::from)),
            MarkKind::PeerLost => ("peer", 0),
            MarkKind::Note => ("note", 0),
        };
        json.string(name);
        json.string(&plain(&mark.label));
        json.number(number);
    });
    json.field("states");
    each(json, &model.states, |json, state| {
        json.number(state.row);
        json.number(state.lane as u64);
        json.number(state.role as u64);
        json.string(&state.label);
        json.flag(state.is_detail);
    });
    json.field("portraits");
    each(json, &model.portraits, |json, portrait| {
        json.number(portrait.row);
        json.number(portrait.lane as u64);
        each(json, &portrait.facts, fact);
        each(json, &portrait.shapes, |json, shape| shape.write(json));
    });
    json.field("timers");
    each(json, &model.timers, |json, timer| {
        json.number(timer.row);
        json.number(timer.lane as u64);
        json.string(&timer.label.text);
        json.number(timer.due.map_or(-1, i128::from));
        json.flag(timer.label.is_routine);
    });
}

/// A fact: its kind, its name, and what it says.
fn fact(json: &mut Json, fact: &Fact) {
    match fact {
        Fact::Role(role) => {
            json.string("role");
            json.string(role);
        }
        Fact::Value { name, value } => {
            json.string("value");
            json.string(name);
            json.string(value);
        }
        Fact::Entries { name, first, entries } => {
            json.string("entries");
            json.string(name);
            json.number(*first);
            each(json, entries, |json, entry| entry.write(json));
        }
        Fact::Nodes { name, nodes, needed } => {
            json.string("nodes");
            json.string(name);
            let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            strings(json, &names);
            json.number(*needed as u64);
        }
    }
}

fn spans(json: &mut Json, model: &Model) {
    json.field("spans");
    each(json, &model.spans, |json, span| {
        json.number(span.lane as u64);
        json.number(span.rows.start);
        json.number(span.rows.end);
        json.flag(span.kind == SpanKind::Paused);
    });
    json.field("faults");
    each(json, &model.faults, |json, fault| {
        json.number(fault.rows.start);
        json.number(fault.rows.end);
        json.string(&fault.label);
        reach(json, model, &fault.reach);
    });
    json.field("failed");
    json.array(|json| {
        if let Some(failed) = &model.failed {
            json.number(failed.row);
            json.string(&failed.rule);
            json.string(failed.what.lines().next().unwrap_or_default());
        }
    });
}

/// The links that a fault strikes: how, and the places of the nodes.
fn reach(json: &mut Json, model: &Model, reach: &Reach) {
    let (how, nodes) = match reach {
        Reach::Elsewhere => return,
        Reach::Around { side, is_one_way } => {
            (if *is_one_way { "unheard" } else { "around" }, side.clone())
        }
        Reach::Between { ends: (a, b), is_slow } => {
            (if *is_slow { "slow" } else { "between" }, vec![*a, *b])
        }
    };
    json.string(how);
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let lane = |name: &String| model.lanes.iter().position(|lane| lane == name);
    json.array(|json| {
        names.iter().filter_map(lane).for_each(|lane| json.number(lane as u64));
    });
}

fn each<T>(json: &mut Json, items: &[T], mut fill: impl FnMut(&mut Json, &T)) {
    json.array(|json| items.iter().for_each(|item| json.array(|json| fill(json, item))));
}

fn strings(json: &mut Json, strings: &[String]) {
    json.array(|json| strings.iter().for_each(|string| json.string(string)));
}
