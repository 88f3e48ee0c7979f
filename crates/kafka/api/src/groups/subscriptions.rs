//! Looks up the topics of a group with the consumer protocol, by their names and by regular expressions.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quorate_core::SortedMap;
use quorate_kafka_groups::consumers::{Beat, JOINING, Matches, Topic};
use quorate_kafka_groups::limits::PARTITIONS_MAX;
use quorate_kafka_groups::{Command, Reply};
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::ErrorCode;
use regex_lite::{Regex, RegexBuilder};

use super::ask;
use crate::access::{Operation, Resource};
use crate::context::Context;
use crate::errors::Refused;

/// How often a connection looks again without a reason. Of two concurrent lookups, the older one may have been applied last.
const REFRESH_SECONDS: u64 = 300;
/// The most memory of a compiled expression. It also bounds the time for each character of a name.
const COMPILED_BYTES_MAX: usize = 128 << 10;
/// A search takes memory for each capturing group in each state.
const CAPTURES_MAX: usize = 64;
/// How many names are matched before other connections get a turn.
const NAMES_PER_TURN: usize = 16;

/// A hash of all that [`add_topics`] depends on outside the group. While it stays the same, a connection need not look again.
pub(super) fn stamp(cx: &Context, group: &str, member: &str) -> u64 {
    let versions = [
        cx.node().cached_catalog().version(),
        cx.session.service.users.version(),
        cx.node().uptime().as_secs() / REFRESH_SECONDS,
    ];
    BuildHasherDefault::<DefaultHasher>::default().hash_one((group, member, versions))
}

/// Adds to a heartbeat what the catalog has, and the group does not know yet.
pub(super) async fn add_topics(cx: &Context, group: &str, beat: &mut Beat) -> Result<(), Refused> {
    let command = Command::Survey(beat.membership.who.clone());
    let Reply::Survey(survey) = ask(cx, group, command).await? else {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR.into());
    };
    // After the survey, so that the catalog is no older than the group's copy.
    let catalog = cx.confirmed_catalog().await.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    // The group may remove a joining member's former record, with its matches, before the heartbeat arrives.
    let known = survey.matches.filter(|_| beat.membership.generation != JOINING);
    let (pattern, user) = match (&beat.pattern, &known) {
        (None, Some(known)) => (known.pattern.clone(), known.user.clone()),
        (given, _) => (given.clone().unwrap_or_default(), beat.user.clone()),
    };
    if !pattern.is_empty() {
        let names = matching(cx, &catalog, &pattern).await?;
        beat.matches =
            Some(Matches { pattern, user, names }).filter(|it| known.as_ref() != Some(it));
    }
    beat.topics = differences(&catalog, &survey.topics, beat);
    Ok(())
}

fn differences(catalog: &TopicCatalog, known: &[Topic], beat: &Beat) -> Vec<Topic> {
    let named = beat.names.iter().flat_map(|it| &it.all);
    let new = named.chain(beat.matches.iter().flat_map(|it| &it.names)).map(|name| (name, None));
    let all = new.chain(known.iter().map(|it| (&it.name, Some(it)))).collect::<SortedMap<_, _>>();
    let changed = all.into_iter().filter_map(|(name, known)| {
        let (id, partitions) =
            catalog.topic(name).map(|it| (it.id, it.partitions.len() as u32)).unwrap_or_default();
        let topic = Topic { name: name.clone(), id: id.into(), partitions, is_known: true };
        (known != Some(&topic)).then_some(topic)
    });
    changed.take(PARTITIONS_MAX).collect()
}

/// The topics whose whole names match, among those that the connection may see.
async fn matching(
    cx: &Context,
    catalog: &TopicCatalog,
    pattern: &str,
) -> Result<Vec<String>, Refused> {
    let regex =
        compile(pattern).map_err(|why| Refused::new(ErrorCode::INVALID_REGULAR_EXPRESSION, why))?;
    let mut names = Vec::new();
    let topics = Vec::from_iter(catalog.topics.values());
    for some in topics.chunks(NAMES_PER_TURN) {
        for topic in some {
            let name = topic.name.as_str();
            if cx.may(Operation::Describe, Resource::Topic(name)) && regex.is_match(name) {
                names.push(name.to_owned());
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(names)
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let build = |text: &str| {
        RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build().map_err(|it| it.to_string())
    };
    let pattern = without_quotes(pattern);
    // It is first compiled alone, because `a)(b` would be valid within the parentheses below.
    if build(&pattern)?.captures_len() > CAPTURES_MAX {
        return Err("the expression has too many capturing groups; use (?:...) instead".into());
    }
    build(&format!("^(?:{pattern})$"))
}

/// Rewrites RE2's `\Q…\E`, which Java's `Pattern.quote` produces and the parser lacks.
fn without_quotes(mut rest: &str) -> String {
    let mut pattern = String::new();
    while let Some((before, quoted)) = rest.split_once(r"\Q") {
        let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
        pattern += before;
        pattern.extend(literal.bytes().map(|byte| format!(r"\x{byte:02x}")));
        rest = after;
    }
    pattern + rest
}

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn an_expression_matches_whole_names_and_has_a_bounded_size() {
        let regex = compile(r"(^eu-.*)|\Qa.b\E\d+|(?i)log").unwrap();
        let matches = |name: &str| regex.is_match(name);
        assert!(["eu-west", "a.b12", "LOG"].into_iter().all(matches));
        assert!(!["neu-west", "axb12", "logs"].into_iter().any(matches));
        assert!(["(", "a)(b", "(a{1000}){1000}"].into_iter().all(|it| compile(it).is_err()));
    }
}
