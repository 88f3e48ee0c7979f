//! DNS queries.

use std::sync::LazyLock;

use quorate_dns::{Sight, Source, Transport, respond};
use quorate_kv::request::{KeyValue, LeaseId, Revision};
use quorate_registry::layout::Section;
use quorate_registry::records::{self, Instance};
use quorate_registry::view::View;

/// More instances than fit into 512 bytes, a service that is its own alias, and one whose address is no name.
static VIEW: LazyLock<View> = LazyLock::new(|| {
    let web = (0..40).map(|number| ("web", format!("10.0.0.{number}")));
    let others = [("web", "::1"), ("loop", "loop.service.consul"), ("odd", "a..b")];
    let all = web.chain(others.map(|(service, address)| (service, address.into())));
    let revision = Revision(2);
    let key = |(service, address): (&str, String)| KeyValue {
        key: Section::Instance.key(&address),
        value: records::encode(&Instance {
            service: service.into(),
            address,
            ..Instance::default()
        }),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        lease: LeaseId(0),
    };
    let mut view = View::default();
    view.load(&all.map(key).collect::<Vec<_>>(), revision);
    view
});

/// Queries for A and SRV records, without EDNS and with a cookie in it.
pub(crate) fn queries() -> Vec<Vec<u8>> {
    const OPTION: &[u8] = b"\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x0812345678";
    let mut queries = Vec::new();
    for name in
        ["web.service", "_web._tcp.dc1", "loop.service", "odd.service", "0a000001.addr", "a.node"]
    {
        for (kind, option) in [(1, &[][..]), (33, &[]), (33, OPTION)] {
            let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(!option.is_empty())];
            for label in name.split('.').chain(["consul", ""]) {
                query.push(label.len() as u8);
                query.extend(label.bytes());
            }
            queries.push([&query, &[0, kind, 0, 1][..], option].concat());
        }
    }
    queries
}

/// Each packet with the header of a query gets a response with its id, of a size that it accepts. A response gets none.
pub(crate) fn query(bytes: &[u8]) {
    let source = Source { view: &VIEW, has_synced: true, sight: Sight::default() };
    let is_query = bytes.len() >= 12 && bytes[2] < 0x80;
    for transport in [Transport::Udp, Transport::Tcp] {
        let response = respond(bytes, transport, source);
        assert_eq!(response.is_some(), is_query);
        let Some(response) = response.map(|response| response.bytes) else { continue };
        assert_eq!(response[..2], bytes[..2]);
        let may_be_long = transport == Transport::Tcp || bytes[10..12] != [0, 0];
        assert!(may_be_long || response.len() <= 512);
        assert!(respond(&response, transport, source).is_none());
    }
}
