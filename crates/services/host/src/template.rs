//! Evaluates the address templates of Consul's files, such as `{{ GetInterfaceIP "eth0" }}`. This file does no I/O.
//!
//! A template is a pipeline of go-sockaddr's functions. Its first stage lists addresses, further stages filter and sort them, and
//! the last one makes a text of them.
//!
//! *Omitted.* `math`, and the variables, conditions and loops of Go's templates.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use regex_lite::Regex;

const RFC_1918: &str = "10.0.0.0/8|172.16.0.0/12|192.168.0.0/16";
/// The blocks of RFC 6890 that routers do not forward, and its other blocks beside those of RFC 1918.
const UNFORWARDED: &str = "0.0.0.0/8|127.0.0.0/8|169.254.0.0/16|192.0.0.0/24|192.0.2.0/24|198.51.100.0/24|203.0.113.0/24|\
    240.0.0.0/4|::/127|::ffff:0:0/96|2001:10::/28|2001:db8::/32|fe80::/10";
const SPECIAL: &str =
    "100.64.0.0/10|192.88.99.0/24|198.18.0.0/15|64:ff9b::/96|100::/64|2001::/23|2002::/16|fc00::/7";

/// One address of a network interface.
#[derive(Clone, Debug)]
pub(crate) struct Interface {
    pub(crate) name: String,
    /// The address, with the length of its network's prefix.
    pub(crate) network: IpNet,
    /// Words such as `up` and `loopback`.
    pub(crate) flags: Vec<&'static str>,
    /// Whether the default route uses the interface.
    pub(crate) is_default: bool,
}

/// What one stage passes to the next.
enum Piped {
    List(Vec<Interface>),
    Text(String),
}

/// Replaces each `{{ … }}` in a text. An error quotes only names of functions and selectors.
pub(crate) fn evaluate(text: &str, all: &[Interface]) -> Result<String, String> {
    let (mut result, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").ok_or("the template lacks its `}}`")?;
        let action = action.strip_prefix("- ").unwrap_or(action);
        let mut piped = Piped::List(all.to_vec());
        for words in stages(action.strip_suffix(" -").unwrap_or(action))? {
            let Piped::List(list) = piped else {
                return Err("a text must be the end of the template".into());
            };
            piped = stage(&Vec::from_iter(words.iter().map(String::as_str)), list)?;
        }
        let Piped::Text(found) = piped else {
            return Err("end the template with `attr \"address\"`".into());
        };
        result += &format!("{before}{found}");
        rest = after;
    }
    Ok(result + rest)
}

/// Splits a pipeline into stages, and those into words. A text in quotes is one word.
fn stages(mut rest: &str) -> Result<Vec<Vec<String>>, String> {
    let (mut stages, mut words) = (Vec::new(), Vec::new());
    loop {
        rest = rest.trim_start();
        let length = match rest.chars().next() {
            None => break,
            Some('|') => {
                stages.push(std::mem::take(&mut words));
                1
            }
            Some(quote @ ('"' | '`')) => {
                let (word, _) = rest[1..]
                    .split_once(quote)
                    .ok_or("a text in the template lacks its closing quote")?;
                words.push(if quote == '"' { word.replace("\\\\", "\\") } else { word.into() });
                word.len() + 2
            }
            Some(_) => {
                let word =
                    rest.split(|it: char| it.is_whitespace() || it == '|').next().unwrap_or(rest);
                words.push(word.into());
                word.len()
            }
        };
        rest = &rest[length..];
    }
    stages.push(words);
    Ok(stages)
}

fn stage(words: &[&str], mut list: Vec<Interface>) -> Result<Piped, String> {
    let number =
        |text: &str| text.parse::<isize>().map_err(|_| format!("{} needs a number", words[0]));
    match *words {
        ["GetAllInterfaces" | "."] => {}
        ["GetDefaultInterfaces"] => list.retain(|it| it.is_default),
        [
            "GetPrivateInterfaces"
            | "GetPublicInterfaces"
            | "GetPrivateIP"
            | "GetPublicIP"
            | "GetPrivateIPs"
            | "GetPublicIPs",
        ] => {
            list = filter(
                filter(filter(list, "flags", "forwardable", true)?, "flags", "up", true)?,
                "rfc",
                "6890",
                words[0].contains("Private"),
            )?;
            sort(
                &mut list,
                if words[0].ends_with("IPs") { "type,size" } else { "default,type,size" },
            )?;
            if !words[0].ends_with("Interfaces") {
                return addresses(list, words[0]);
            }
        }
        ["GetInterfaceIP" | "GetInterfaceIPs", name] => {
            list = filter(filter(list, "name", name, true)?, "flags", "forwardable", true)?;
            sort(&mut list, "type,size")?;
            return addresses(list, words[0]);
        }
        ["include" | "exclude", selector, argument] => {
            list = filter(list, &selector.to_ascii_lowercase(), argument, words[0] == "include")?
        }
        ["sort", criteria] => sort(&mut list, criteria)?,
        ["unique", "address"] => list.dedup_by(|one, other| one.network == other.network),
        ["unique", "name"] => list.dedup_by(|one, other| one.name == other.name),
        ["limit", count] => list.truncate(number(count)?.unsigned_abs()),
        ["offset", count] => {
            let count = number(count)?;
            let skipped = if count < 0 {
                list.len().saturating_add_signed(count)
            } else {
                count.unsigned_abs()
            };
            list.drain(..skipped.min(list.len()));
        }
        ["attr", name] => return joined(&list[..list.len().min(1)], name, ""),
        ["join", name, separator] => return joined(&list, name, separator),
        _ => {
            let name = words.first().copied().unwrap_or_default();
            return Err(format!(
                "the template's {name:?} is not supported with {} arguments",
                words.len().saturating_sub(1)
            ));
        }
    }
    Ok(Piped::List(list))
}

/// A function whose name ends with `IP` gives only the first address.
fn addresses(list: Vec<Interface>, function: &str) -> Result<Piped, String> {
    let count = if function.ends_with("IP") { list.len().min(1) } else { list.len() };
    joined(&list[..count], "address", " ")
}

fn joined(list: &[Interface], attribute: &str, separator: &str) -> Result<Piped, String> {
    let text: fn(&Interface) -> String = match attribute.to_ascii_lowercase().as_str() {
        "address" => |it| it.network.addr().to_string(),
        "name" => |it| it.name.clone(),
        "network" => |it| it.network.network().to_string(),
        _ => return Err(format!("the template's attribute {attribute:?} is not supported")),
    };
    Ok(Piped::Text(Vec::from_iter(list.iter().map(text)).join(separator)))
}

fn filter(
    list: Vec<Interface>,
    selector: &str,
    argument: &str,
    keeps: bool,
) -> Result<Vec<Interface>, String> {
    let mut kept = Vec::new();
    for interface in list {
        let invalid = || {
            format!(
                "the template's selector {selector:?} is not supported, or its argument is invalid"
            )
        };
        if fits(&interface, selector, argument).ok_or_else(invalid)? == keeps {
            kept.push(interface);
        }
    }
    Ok(kept)
}

/// Of several values, one must fit. Flags have [their own rule](has_flags).
fn fits(interface: &Interface, selector: &str, argument: &str) -> Option<bool> {
    let (network, ip) = (interface.network, interface.network.addr());
    let each = |test: &dyn Fn(&str) -> Option<bool>| {
        argument
            .split('|')
            .map(|it| test(&it.trim().to_ascii_lowercase()))
            .collect::<Option<Vec<bool>>>()
    };
    let found = match selector {
        "name" => return Some(Regex::new(argument).ok()?.is_match(&interface.name)),
        "address" if network.prefix_len() == network.max_prefix_len() => {
            return Some(Regex::new(argument).ok()?.is_match(&ip.to_string()));
        }
        "address" => return Some(Regex::new(argument).ok()?.is_match(&network.to_string())),
        "flag" | "flags" => return has_flags(interface, &argument.to_ascii_lowercase()),
        "network" => each(&|it| Some(it.parse::<IpNet>().ok()?.contains(&ip))),
        "size" => each(&|it| Some(it.parse::<u8>().ok()? == network.prefix_len())),
        "rfc" | "rfcs" => each(&|it| is_in_rfc(ip, it)),
        "type" => each(&|it| match it {
            "ip" | "unix" => Some(it == "ip"),
            "ipv4" | "ipv6" => Some(ip.is_ipv4() == (it == "ipv4")),
            _ => None,
        }),
        _ => None,
    };
    Some(found?.contains(&true))
}

/// An address fits if its interface has all named flags of interfaces, or if it has one of the named properties of addresses.
/// go-sockaddr's comment promises that all must fit, but its code has this rule, and a host must get the address that it had.
fn has_flags(interface: &Interface, names: &str) -> Option<bool> {
    let (ip, mut of_interface, mut of_address) = (interface.network.addr(), None, false);
    let is_link_local = is_in(ip, "169.254.0.0/16|fe80::/10");
    for name in names.split('|').map(str::trim) {
        let has = |flag| Some(interface.flags.contains(&flag));
        let (flag, property) = match name {
            "up" | "broadcast" | "point-to-point" => (has(name), false),
            "down" => (has("up").map(|it| !it), false),
            "loopback" => (has(name), ip.is_loopback()),
            "multicast" => (has(name), ip.is_multicast()),
            "forwardable" => (None, !is_in(ip, UNFORWARDED)),
            "link-local unicast" => (None, is_link_local),
            "global unicast" => (
                None,
                !(is_link_local || ip.is_loopback() || ip.is_multicast() || ip.is_unspecified()),
            ),
            _ => return None,
        };
        of_interface = flag.map(|it| it && of_interface.unwrap_or(true)).or(of_interface);
        of_address |= property;
    }
    Some(of_interface == Some(true) || of_address)
}

fn is_in_rfc(ip: IpAddr, number: &str) -> Option<bool> {
    Some(match number {
        "1918" => is_in(ip, RFC_1918),
        "4193" => is_in(ip, "fc00::/7"),
        "6598" => is_in(ip, "100.64.0.0/10"),
        "6890" => [RFC_1918, UNFORWARDED, SPECIAL].iter().any(|it| is_in(ip, it)),
        _ => return None,
    })
}

fn is_in(ip: IpAddr, networks: &str) -> bool {
    networks.split('|').any(|it| it.parse::<IpNet>().is_ok_and(|it| it.contains(&ip)))
}

/// Sorts by the last criterion first. Each pass is an insertion sort, which keeps the order of equal addresses.
fn sort(list: &mut [Interface], criteria: &str) -> Result<(), String> {
    for criterion in criteria.rsplit(',').map(str::trim) {
        let compare: fn(&Interface, &Interface) -> Ordering = match criterion
            .trim_start_matches(['+', '-'])
        {
            "address" => |one, other| one.network.addr().cmp(&other.network.addr()),
            "default" => |one, other| other.is_default.cmp(&one.is_default),
            "name" => |one, other| one.name.cmp(&other.name),
            "private" => |one, other| {
                is_in_rfc(other.network.addr(), "6890").cmp(&is_in_rfc(one.network.addr(), "6890"))
            },
            "size" => |one, other| one.network.prefix_len().cmp(&other.network.prefix_len()),
            "type" => {
                |one, other| one.network.addr().is_ipv6().cmp(&other.network.addr().is_ipv6())
            }
            _ => return Err(format!("the template cannot sort by {criterion:?}")),
        };
        let later = if criterion.starts_with('-') { Ordering::Less } else { Ordering::Greater };
        for end in 0..list.len() {
            let place = list[..end].partition_point(|it| compare(it, &list[end]) != later);
            list[place..=end].rotate_right(1);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Vec<Interface> {
        let addresses = [
            ("lo", "127.0.0.1/8"),
            ("docker0", "172.17.0.1/16"),
            ("eth0", "fe80::1/64"),
            ("eth0", "fd00::5/64"),
            ("eth0", "10.0.1.5/24"),
            ("eth1", "11.0.0.5/32"),
        ];
        let interface = |(name, network): (&str, &str)| Interface {
            name: name.into(),
            network: network.parse().unwrap(),
            flags: if name == "lo" { vec!["up", "loopback"] } else { vec!["up"] },
            is_default: name == "eth0",
        };
        addresses.map(interface).into()
    }

    #[test]
    fn templates_find_the_addresses_that_they_describe() {
        for (text, expected) in [
            ("{{ GetPrivateIP }}", "10.0.1.5"),
            ("{{GetPublicIP}}", "11.0.0.5"),
            ("{{ GetPrivateIPs }}", "172.17.0.1 10.0.1.5 fd00::5"),
            (r#"127.0.0.1 {{- GetInterfaceIP "eth0" -}}"#, "127.0.0.1 10.0.1.5"),
            (r#"{{ GetInterfaceIP "wlan" }}"#, ""),
            (
                r#"{{ GetPrivateInterfaces | include "network" "10.0.0.0/8|9.0.0.0/8" | attr "address" }}"#,
                "10.0.1.5",
            ),
            (
                r#"{{ GetAllInterfaces | exclude "flags" "loopback|up" | include "type" "IPv4" | sort "-size" | join "name" "," }}"#,
                "eth1,eth0,docker0",
            ),
            (
                r#"{{ GetAllInterfaces | include "name" `^eth\d` | unique "name" | offset "-1" | limit 1 | attr "address" }}"#,
                "11.0.0.5",
            ),
            (
                r#"{{ GetDefaultInterfaces | include "flags" "forwardable|up" | join "address" " " }}"#,
                "fe80::1 fd00::5 10.0.1.5",
            ),
            (
                r#"{{ GetAllInterfaces | exclude "flags" "loopback|link-local unicast" | join "name" " " }}"#,
                "docker0 eth0 eth0 eth1",
            ),
            (r#"{{ GetAllInterfaces | include "flags" "up|broadcast" | attr "address" }}"#, ""),
            (r#"{{ GetDefaultInterfaces | include "rfc" "4193" | attr "address" }}"#, "fd00::5"),
        ] {
            assert_eq!(evaluate(text, &machine()).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_template_that_is_not_understood_gives_no_address() {
        for text in [
            "{{ GetPrivateIP",
            "{{ }}",
            "{{ GetAllInterfaces }}",
            "{{ GetPrivateIP | limit 1 }}",
            r#"{{ GetAllInterfaces | math "address" "+1" | attr "address" }}"#,
            r#"{{ GetAllInterfaces | include "network" "10/8" | attr "address" }}"#,
        ] {
            assert!(evaluate(text, &machine()).is_err(), "{text}");
        }
    }
}
