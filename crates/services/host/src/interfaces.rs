//! Asks the machine for its addresses.

use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

use crate::template::{self, Interface};

const FLAGS: [(InterfaceFlags, &str); 5] = [
    (InterfaceFlags::IFF_UP, "up"),
    (InterfaceFlags::IFF_LOOPBACK, "loopback"),
    (InterfaceFlags::IFF_BROADCAST, "broadcast"),
    (InterfaceFlags::IFF_MULTICAST, "multicast"),
    (InterfaceFlags::IFF_POINTOPOINT, "point-to-point"),
];

/// The words of a text, after its [templates](template) are evaluated.
pub(crate) fn addresses(text: &str) -> Result<Vec<String>, String> {
    let has_template = text.contains("{{");
    let evaluated =
        if has_template { template::evaluate(text, &of_machine()?)? } else { text.into() };
    let words = Vec::from_iter(evaluated.split_whitespace().map(String::from));
    if has_template && words.is_empty() {
        Err("the template finds no address on this machine".into())
    } else {
        Ok(words)
    }
}

pub(crate) fn one_address(text: &str) -> Result<String, String> {
    match &addresses(text)?[..] {
        [address] => Ok(address.clone()),
        all => Err(format!("it gives {} addresses, and one is needed", all.len())),
    }
}

/// The address from which this machine reaches `HOST:PORT`. Connecting a UDP socket chooses a route, and sends nothing.
pub(crate) fn address_towards(member: &str) -> Option<IpAddr> {
    member.to_socket_addrs().ok()?.find_map(|target| {
        let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

/// All addresses, in the order of their interfaces.
fn of_machine() -> Result<Vec<Interface>, String> {
    let listed =
        getifaddrs().map_err(|error| format!("cannot list this machine's addresses: {error}"))?;
    let (default, mut all) = (default_interface(), Vec::<Interface>::new());
    for entry in listed {
        let Some((ip, mask)) = ip_of(entry.address).zip(ip_of(entry.netmask)) else { continue };
        let Ok(network) = IpNet::with_netmask(ip, mask) else { continue };
        // A further address may have a label, as in `eth0:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default().to_owned();
        let flags = FLAGS
            .iter()
            .filter(|(flag, _)| entry.flags.contains(*flag))
            .map(|(_, word)| *word)
            .collect();
        let place = all.iter().rposition(|it| it.name == name).map_or(all.len(), |last| last + 1);
        all.insert(
            place,
            Interface { is_default: default.as_ref() == Some(&name), name, network, flags },
        );
    }
    Ok(all)
}

fn ip_of(address: Option<SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    address
        .as_sockaddr_in()
        .map(|it| it.ip().into())
        .or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
}

/// The interface of the first IPv4 route with an empty mask.
fn default_interface() -> Option<String> {
    let routes = std::fs::read_to_string("/proc/net/route").ok()?;
    let route = routes.lines().find(|it| it.split_whitespace().nth(7) == Some("00000000"))?;
    route.split_whitespace().next().map(String::from)
}
