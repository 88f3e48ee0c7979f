use http::Method;
use quorate_kv::auth::policy::{Disposition, Resource, Rule};
use quorate_registry::write::CHECKS_MAX;

use super::Decision::{Denied, Done, QueueIsFull, Queued, Refused, Undecided};
use super::*;
use crate::definitions::tests::change;
use crate::definitions::{REGISTER_CHECK, REGISTER_SERVICE, decode_call};

const WEB: &str = r#"{"Name": "web", "Port": 1, "Check": {"TTL": "10s", "Status": "passing"}}"#;
const DB: &str =
    r#"{"Name": "db", "Check": {"TTL": "10s", "DeregisterCriticalServiceAfter": "1m"}}"#;

/// A host whose instance `web` was registered with the token `owner` at the time 0.
pub(crate) fn with_web() -> LocalState {
    let mut state = LocalState::default();
    state.apply(change(REGISTER_SERVICE, WEB, "owner"), true, 0);
    state
}

fn writer_of(service: &str) -> HostRights {
    let services = vec![Rule::new(Resource::Service, service, false, Disposition::Write)];
    HostRights { services, ..HostRights::default() }
}

#[test]
fn the_last_rights_decide_about_the_new_record_and_about_each_that_it_replaces() {
    let (mut state, db) = (with_web(), writer_of("db"));
    for (path, body, expected) in [
        (REGISTER_SERVICE, r#"{"Name": "db", "ID": "web"}"#, Denied),
        (
            REGISTER_SERVICE,
            r#"{"Name": "db", "Check": {"CheckID": "service:web", "TTL": "1s"}}"#,
            Denied,
        ),
        (REGISTER_CHECK, r#"{"Name": "of the node", "TTL": "1s"}"#, Denied),
        ("agent/check/fail/service:web", "", Denied),
        ("agent/service/deregister/web", "", Denied),
        ("agent/maintenance?enable=true", "", Denied),
        (REGISTER_SERVICE, DB, Done),
        ("agent/check/pass/service:db", "", Done),
    ] {
        assert_eq!(
            state.decide_alone(change(path, body, "t"), Some(&db), 0),
            expected,
            "{path} {body}"
        );
    }
    let unknown = state.decide_alone(change("agent/check/pass/none", "", "t"), Some(&db), 0);
    assert!(matches!(unknown, Refused(Refusal::UnknownCheck(_))));
    let revoked = HostRights::default();
    let renewal = || change("agent/check/pass/service:web", "", "owner");
    assert_eq!(state.decide_alone(renewal(), Some(&revoked), 0), Denied);
    assert_eq!(state.decide_alone(renewal(), None, 0), Done);
}

#[test]
fn an_unknown_token_replaces_nothing_and_its_calls_wait_in_their_order() {
    let mut state = with_web();
    let before = state.definitions.encode();
    for (path, body, token, expected) in [
        (REGISTER_SERVICE, r#"{"Name": "web", "Port": 2}"#, "new", Queued),
        (REGISTER_SERVICE, DB, "new", Queued),
        ("agent/check/pass/service:db", "", "new", Queued),
        ("agent/check/warn/service:db", "", "new", Queued),
        (REGISTER_SERVICE, DB, "new", Queued),
        ("agent/check/pass/service:db", "", "other", Undecided),
        ("agent/service/deregister/web", "", "other", Undecided),
    ] {
        assert_eq!(state.decide_alone(change(path, body, token), None, 5), expected, "{path}");
    }
    assert_eq!(state.definitions.encode(), before);
    let stored = LocalState::decode_queue(&state.encode_queue(0)).unwrap();
    let paths = Vec::from_iter(stored.iter().map(|(it, at_ms)| (it.path.as_str(), *at_ms)));
    assert_eq!(
        paths,
        [(REGISTER_SERVICE, 5), (REGISTER_SERVICE, 5), ("agent/check/warn/service:db", 5)]
    );

    assert_eq!(
        state.decide_alone(change("agent/service/deregister/web", "", "owner"), None, 6),
        Done
    );
    let (db, at_ms) = state.queue.remove(0);
    state.apply(db, true, at_ms);
    assert_eq!(Vec::from_iter(state.definitions.instances.keys()), ["db"]);
    assert!(state.next_queued(10_004).is_some() && state.next_queued(10_005).is_none());
}

#[test]
fn the_agent_alone_takes_no_check_for_which_the_catalog_has_no_room() {
    let (mut state, rights) = (LocalState::default(), HostRights::unlimited());
    let mut decide =
        |path, body: &str| state.decide_alone(change(path, body, "t"), Some(&rights), 0);
    assert_eq!(decide(REGISTER_SERVICE, r#"{"Name": "web"}"#), Done);
    let check = |number| format!(r#"{{"Name": "{number}", "TTL": "1s", "ServiceID": "web"}}"#);
    for number in 0..CHECKS_MAX {
        assert_eq!(decide(REGISTER_CHECK, &check(number)), Done);
    }
    assert_eq!(decide(REGISTER_CHECK, &check(CHECKS_MAX)), Refused(Refusal::TooManyChecks));
    assert_eq!(decide("agent/service/maintenance/web?enable=true", ""), Done);
    assert_eq!(decide(REGISTER_CHECK, &check(0)), Done);
}

#[test]
fn the_queue_has_a_bound() {
    let mut state = LocalState::default();
    let decisions = Vec::from_iter(
        (0..=QUEUED_MAX)
            .map(|it| state.decide_alone(change(REGISTER_SERVICE, DB, &it.to_string()), None, 0)),
    );
    assert_eq!(decisions[QUEUED_MAX - 1..], [Queued, QueueIsFull]);
}

#[test]
fn an_alias_follows_its_instance_and_a_critical_instance_is_reaped() {
    let mut state = with_web();
    state.apply(change(REGISTER_SERVICE, DB, "t"), true, 0);
    for (name, target) in [("a", "web"), ("b", "none")] {
        state.apply(
            change(
                REGISTER_CHECK,
                &format!(r#"{{"Name": "{name}", "AliasService": "{target}"}}"#),
                "t",
            ),
            true,
            0,
        );
    }
    assert!(state.tick(0).has_new_status);
    assert_eq!(["a", "b"].map(|it| state.reports.status(it)), [Status::Passing, Status::Critical]);
    assert!(matches!(
        state.validate(&change("agent/check/pass/b", "", "t")),
        Err(Refusal::NoTtl(_))
    ));
    assert_eq!(state.tick(1), Tick { next_ms: Some(10_000), ..Tick::default() });
    assert!(state.tick(10_000).has_new_status && state.reports.status("a") == Status::Critical);
    assert_eq!(state.tick(59_999), Tick { next_ms: Some(60_000), ..Tick::default() });
    assert_eq!(state.tick(60_000).reaped, ["db"]);
    assert!(state.reports.get("service:db").is_none());
}

#[test]
fn a_read_shows_only_the_records_of_its_rights_and_a_hidden_check_still_counts() {
    let (mut state, rights) = (with_web(), writer_of("web"));
    state.apply(change(REGISTER_SERVICE, DB, "t"), true, 0);
    state.apply(change("agent/maintenance?enable=true", "", "t"), true, 0);
    let read = |path: &str, rights: &HostRights| {
        let call = decode_call(&Method::GET, path, b"").unwrap();
        if !state.allows_read(&call, rights)? {
            return Some((403, String::new()));
        }
        let response = state.records_for(&call, rights, &Node::default())?.answer(&call)?;
        Some((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
    };
    let (_, checks) = read("agent/checks", &rights).unwrap();
    assert!(checks.contains("service:web") && !checks.contains("db") && !checks.contains("maint"));
    assert_eq!(
        read("agent/health/service/name/web?format=text", &rights),
        Some((503, "maintenance".into()))
    );
    assert_eq!(read("agent/service/db", &rights).unwrap().0, 403);
    assert_eq!(read("agent/services", &HostRights { is_partial: true, ..rights }), None);
}
