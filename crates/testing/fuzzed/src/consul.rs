//! Requests of Consul's HTTP API, and what etcd clients put under the registry's prefix.

use std::net::Ipv4Addr;

use bytes::Bytes;
use http::{Method, Uri};
use quorate_api_consul::call::Call;
use quorate_api_consul::decode::{Request, decode};
use quorate_core::Mutants;
use quorate_kv::request::{Command, KeyValue, LeaseId, Operation, Revision};
use quorate_registry::duties::Duties;
use quorate_registry::view::View;
use quorate_registry::write::{Step, Write, Writer};

/// A method, a space, a URL, a newline and a body.
const REQUESTS: [&str; 17] = [
    r#"PUT /v1/agent/heartbeat
    {"Node":"a","ID":"00000000-0000-0000-0000-00000000000a","Address":"::1","NodeMeta":{"k":"v"},"TTL":"5s"}"#,
    r#"PUT /v1/catalog/register
    {"Node":"A","Address":"db","Service":{"Service":"db"},"Check":{"Name":"c","ServiceID":"db","Definition":{"Interval":"1s"}}}"#,
    "PUT /v1/catalog/deregister\n{\"Node\":\"a\"}",
    r#"PUT /v1/agent/service/register?replace-existing-checks
    {"ID":"web1","name":"web","Tags":["a"],"Port":80,"Meta":{"k":"v"},"Weights":{"Passing":2,"Warning":1},
    "TaggedAddresses":{"lan":{"Address":"::1","Port":1}},"Check":{"TTL":"10s","DeregisterCriticalServiceAfter":"1m"},
    "Checks":[{"HTTP":"http://localhost/","Interval":1000000000,"Header":{"a":["b"]}}]}"#,
    "PUT /v1/agent/check/register\n{\"Name\":\"disk\",\"ttl\":\"1.5s\",\"Status\":\"passing\"}",
    "PUT /v1/agent/check/update/disk\n{\"Status\":\"warning\",\"Output\":\"é\"}",
    "PUT /v1/agent/service/maintenance/web1?enable=true&reason=%C3%A4\n",
    "PUT /v1/session/create\n{\"TTL\":\"15s\",\"LockDelay\":5,\"Behavior\":\"delete\",\"NodeChecks\":[]}",
    "PUT /v1/kv/a%2Fb?flags=18446744073709551615&cas=0\nvalue",
    r#"PUT /v1/txn
    [{"KV":{"Verb":"set","Key":"a/1","Value":"eA=="}},{"KV":{"Verb":"delete-tree","Key":"a"}},
    {"KV":{"Verb":"set","Key":"a/2"}}]"#,
    r#"PUT /v1/acl/policy
    {"Name":"p","Rules":"acl = \"read\" #\n/* c */ key_prefix \"a\" { policy = \"deny\" } node = [{a: {policy: \"read\"}}]"}"#,
    r#"PUT /v1/acl/token
    {"Policies":[{"Name":"p"}],"ServiceIdentities":[{"ServiceName":"web"}],"ExpirationTime":"2032-02-29T12:00:00.5+01:00"}"#,
    r#"POST /v1/query
    {"Name":"q","Template":{"Type":"name_prefix_match","Regexp":"^q(.*)$"},"Service":{"Service":"${match(1)}","Tags":["!a"]}}"#,
    "GET /v1/health/service/web?filter=not+(a+in+Service.Tags+or+Node.Meta%5B%22k%22%5D+matches+%60v%60)+and+Service.Port!=1\n",
    "DELETE /v1/kv/a?recurse\n",
    "GET /v1/kv/a?keys&separator=/&index=7&wait=1m30s&stale=\n",
    "GET /v1/health/service/web?passing=1&tag=a&node-meta=k:v&dc=dc1\n",
];

pub(crate) fn requests() -> Vec<Vec<u8>> {
    REQUESTS.map(Vec::from).into()
}

/// Decodes a request, and plans its write.
pub(crate) fn request(bytes: &[u8]) {
    if let Some(write) = write_of(bytes) {
        puts(write, &View::new(Mutants::NONE));
    }
}

/// The keys that the [`REQUESTS`] write, each with a newline and its value.
pub(crate) fn records() -> Vec<Vec<u8>> {
    let writes = REQUESTS.iter().filter_map(|request| write_of(request.as_bytes()));
    writes.flat_map(|write| puts(write, &View::new(Mutants::NONE))).collect()
}

/// Has a view take a key, plans duties and writes on it, and has it drop the key.
pub(crate) fn record(bytes: &[u8]) {
    let Some((key, value)) = split(bytes, b'\n') else { return };
    let (key, value, at) =
        (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value), Revision(2));
    let kv = KeyValue {
        key,
        value,
        create_revision: at,
        mod_revision: at,
        version: 1,
        lease: LeaseId(0),
    };
    let mut view = View::new(Mutants::NONE);
    view.load(&[kv], at);
    view.resolve_query("q-é");
    let mut duties = Duties::new(0);
    let due = [0, u64::MAX].into_iter().flat_map(|now_ms| duties.due(&view, now_ms));
    let of_clients = REQUESTS.iter().filter_map(|request| write_of(request.as_bytes()));
    for write in due.map(Write::Duty).chain(of_clients) {
        puts(write, &view);
    }
    view.load(&[], at.next());
    assert!(view.is_empty() && view.bytes() == 0, "a deleted key has left something behind");
}

fn write_of(bytes: &[u8]) -> Option<Write> {
    let (line, body) = split(bytes, b'\n')?;
    let (method, uri) = split(line, b' ')?;
    let (method, uri) = (Method::from_bytes(method).ok()?, Uri::try_from(uri).ok()?);
    let caller = Ipv4Addr::LOCALHOST.into();
    match decode(Request {
        method: &method,
        uri: &uri,
        body,
        node: "",
        caller,
        datacenter: Some("dc1"),
        random: || Ok(1),
    })
    .ok()?
    {
        Call::Write(write) => Some(write),
        Call::Heartbeat { heartbeat, .. } => Some(Write::Join(heartbeat)),
        Call::Read(..)
        | Call::Lookup(..)
        | Call::Cluster(_)
        | Call::Dns(_)
        | Call::Rights(_)
        | Call::ForceLeave(_)
        | Call::AclRead(..)
        | Call::AclWrite(_) => None,
    }
}

fn puts(write: Write, view: &View) -> Vec<Vec<u8>> {
    let mut writer = Writer::new(write, 0, true);
    loop {
        match writer.step(view) {
            Step::Command(Command::Txn(txn)) => {
                let puts = txn.success.into_iter().filter_map(|operation| match operation {
                    Operation::Put(put) => Some([&put.key[..], b"\n", &put.value].concat()),
                    _ => None,
                });
                return puts.collect();
            }
            Step::Command(Command::LeaseGrant(_)) => {}
            _ => return Vec::new(),
        }
    }
}

fn split(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}
