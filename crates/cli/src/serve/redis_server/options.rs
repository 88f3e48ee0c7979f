//! Checks the directives of a server, and keeps the last value of each.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_api_redis::acl::Configured;
use quorate_api_redis::settings::catalog;
use quorate_api_redis::settings::dialect::Renames;
use quorate_api_redis::settings::file::Directive;
use quorate_api_redis::settings::{
    ConfigFile, DATABASES, DATABASES_MAX, LARGE_VALUE_BYTES_MAX, Setting, integer_in, memory_value,
    one_of, switch,
};
use quorate_frontend::socket_file::SocketFile;
use quorate_settings::{Origin, Review, Row, Verdict};
use quorate_tls::{Version, Versions};

use super::arguments::Input;

/// The levels of Redis, each with the filter of the log.
const LOG_LEVELS: [(&str, &str); 5] = [
    ("debug", "debug"),
    ("verbose", "info"),
    ("notice", "info"),
    ("warning", "warn"),
    ("nothing", "off"),
];

/// The default of `proto-max-bulk-len` in Redis.
const REDIS_BULK_BYTES: u64 = 512 << 20;

/// What a server is to do. Relative paths begin at `dir`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) dir: PathBuf,
    pub(super) file: Option<ConfigFile>,
    /// 0 for none.
    pub(super) port: u16,
    pub(super) bind: Vec<Bind>,
    pub(super) socket: Option<PathBuf>,
    pub(super) socket_mode: Option<u32>,
    pub(super) socket_group: Option<u32>,
    pub(super) announced_host: Option<String>,
    /// 0 for the port itself.
    pub(super) announced_port: u16,
    pub(super) tls: Tls,
    pub(super) clients_max: usize,
    pub(super) databases: usize,
    pub(super) renames: Renames,
    /// 0 for none.
    pub(super) keep_alive_s: u64,
    /// The changeable settings that were given, by name.
    pub(super) settings: BTreeMap<&'static str, Setting>,
    pub(super) users: Configured,
    pub(super) daemonize: bool,
    pub(super) is_supervised: bool,
    pub(super) pid_file: Option<PathBuf>,
    pub(super) log_level: &'static str,
    pub(super) log_file: Option<PathBuf>,
    pub(super) rdb_file: PathBuf,
    pub(super) aof_file: PathBuf,
    pub(super) aof_dir: PathBuf,
    /// The findings about the directives. Its refusal has only the faults that stop a server in any cluster.
    pub(super) review: Review,
}

/// An address of `bind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bind {
    pub(super) ip: IpAddr,
    /// Whether it was written with a `-`: the machine may lack it.
    pub(super) is_optional: bool,
}

/// The settings that begin with `tls-`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tls {
    /// 0 for none.
    pub(super) port: u16,
    pub(super) cert_file: Option<PathBuf>,
    pub(super) key_file: Option<PathBuf>,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) lets_anyone_in: bool,
    pub(super) is_certificate_optional: bool,
    pub(super) names_users: bool,
    pub(super) versions: Versions,
    pub(super) for_replication: bool,
    pub(super) for_cluster: bool,
}

impl Options {
    /// The review has the directives that are wrong or refused.
    pub(super) fn of(input: Input) -> Options {
        let any = [(Ipv4Addr::UNSPECIFIED.into(), false), (Ipv6Addr::UNSPECIFIED.into(), true)];
        let mut options = Options {
            dir: input.dir,
            file: None,
            port: 6379,
            bind: any.map(|(ip, is_optional)| Bind { ip, is_optional }).into(),
            socket: None,
            socket_mode: None,
            socket_group: None,
            announced_host: None,
            announced_port: 0,
            tls: Tls::default(),
            clients_max: 10_000,
            databases: DATABASES,
            renames: Renames::default(),
            keep_alive_s: 300,
            settings: BTreeMap::new(),
            users: Configured::default(),
            daemonize: false,
            is_supervised: false,
            pid_file: None,
            log_level: "notice",
            log_file: None,
            rdb_file: "dump.rdb".into(),
            aof_file: "appendonly.aof".into(),
            aof_dir: "appendonlydir".into(),
            review: Review::new(true),
        };
        let mut overrides = BTreeMap::new();
        let mut last = BTreeMap::new();
        last.extend(input.directives.iter().enumerate().map(|(at, it)| (&it.name, at)));
        for (at, directive) in input.directives.iter().enumerate() {
            let is_at_start =
                options.take(directive, last[&directive.name] == at).unwrap_or_else(|why| {
                    options.review.refuse_always(directive.origin(), &why);
                    false
                });
            let values = match directive.name.as_str() {
                "dir" => vec![Bytes::copy_from_slice(options.dir.as_os_str().as_bytes())],
                "user" | "requirepass" | "rename-command" => continue,
                _ => directive.values.clone(),
            };
            if is_at_start && directive.place.is_none() {
                overrides.insert(directive.name.clone(), values);
            }
        }
        let (start_dir, overrides) = (input.start_dir, overrides.into_iter().collect());
        let is_in_file = |it: &Directive| it.place.as_ref().is_some_and(|it| it.0.is_absolute());
        let has_other_users =
            input.directives.iter().any(|it| it.name == "user" && !is_in_file(it));
        options.file =
            input.file.map(|path| ConfigFile { path, start_dir, overrides, has_other_users });
        options.users.all_channels =
            options.settings.values().any(|it| *it == Setting::AllChannels(true));
        options.users.file = options.users.file.take().map(|file| options.dir.join(file));
        options
    }

    /// Whether the server is to leave its terminal. Under systemd it stays in the foreground, as Redis does.
    pub(super) fn runs_in_background(&self) -> bool {
        self.daemonize && !(self.is_supervised && std::env::var_os("NOTIFY_SOCKET").is_some())
    }

    pub(super) fn log_filter(&self) -> &'static str {
        LOG_LEVELS.iter().find(|(name, _)| *name == self.log_level).map_or("info", |it| it.1)
    }

    /// The place of the last directive with this name, followed by a reason.
    pub(super) fn fault(&self, name: &str, why: &str) -> String {
        let origin = self.origins(name).pop();
        format!("{}: {why}", origin.map_or(name.into(), |it| it.to_string()))
    }

    /// The places of the directives with this name that count.
    pub(super) fn origins(&self, name: &str) -> Vec<Origin> {
        let all = self.review.findings().iter().map(|it| &it.origin);
        all.filter(|it| it.name.trim_start_matches('-') == name).cloned().collect()
    }

    /// Applies and judges a directive. Returns whether it is one that takes effect only at the start.
    fn take(&mut self, directive: &Directive, is_last: bool) -> Result<bool, String> {
        let row = catalog::row(&directive.name).ok_or(match directive.name.contains('=') {
            true => "write a space between a name and its value",
            false => "neither Redis nor Valkey has such a setting",
        })?;
        let (text, origin) = (directive.values.join(&b' '), directive.origin());
        // Only the last value counts, as with `--replicaof no one` after a file.
        let is_refused = row.verdict == Verdict::Refused;
        if is_refused && !is_last && row.neutral.is_some() {
            return Ok(false);
        }
        if directive.values.is_empty() && !(is_refused && row.neutral.is_none()) {
            return Err("wrong number of arguments".into());
        }
        let changeable = Setting::named(&directive.name);
        match changeable {
            Some(setting @ Setting::BulkLength(_))
                if memory_value(&text) > Some(LARGE_VALUE_BYTES_MAX as u64) =>
            {
                self.settings.remove(setting.name());
                let why = "a value has at most 128mb here, and a longer one gets an error";
                match memory_value(&text) > Some(REDIS_BULK_BYTES) {
                    _ if !is_last => {}
                    true => self.review.refuse(origin, why),
                    // Many files spell out the default, which asks for no more than a file without the line.
                    false => self.review.ignore(origin, why),
                }
                return Ok(false);
            }
            // It has no effect, so no value stops the start.
            Some(setting @ Setting::Tuning(_)) => {
                self.settings.extend(setting.with_value(&text).map(|it| (it.name(), it)));
            }
            Some(default) => {
                let earlier = self.settings.get(default.name()).unwrap_or(&default);
                self.settings.insert(default.name(), earlier.after_line(directive)?);
            }
            None if row.verdict == Verdict::Honoured => self.take_at_start(directive, &text)?,
            None => {}
        }
        let is_too_many =
            row.name == "databases" && memory_value(&text) > Some(DATABASES_MAX as u64);
        if is_too_many && is_last {
            self.review.refuse(origin, &format!("there are at most {DATABASES_MAX} databases"));
        } else if is_last || row.verdict != Verdict::Harmless {
            match changeable.is_none() && catalog::is_neutral(row, &text) {
                true => self.review.ignore(origin, Row::NEUTRAL),
                false => row.note(origin, &mut self.review),
            }
        }
        Ok(changeable.is_none() && row.verdict == Verdict::Honoured)
    }

    fn take_at_start(&mut self, directive: &Directive, text: &[u8]) -> Result<(), String> {
        match (directive.name.as_str(), &directive.values[..]) {
            ("bind", _) => self.bind = addresses(text)?,
            ("rename-command", [old, new]) => self.renames.add(old, new)?,
            ("rename-command", _) => return Err("wrong number of arguments".into()),
            ("user", words) => self.users.users.push(words.iter().map(|it| it.to_vec()).collect()),
            (name, _) => self.take_value(name, directive.value()?)?,
        }
        Ok(())
    }

    fn take_value(&mut self, name: &str, value: &[u8]) -> Result<(), String> {
        let count =
            |least, most: u32| integer_in(value, least..=most.into()).map(i64::unsigned_abs);
        let port = || count(0, u16::MAX.into()).map(|port| port as u16);
        let path = (!value.is_empty()).then(|| PathBuf::from(OsStr::from_bytes(value)));
        let text = String::from_utf8_lossy(value);
        let file_name = || path.clone().ok_or("it cannot be empty");
        match name {
            // The reader has followed it.
            "dir" => drop(file_name()?),
            "requirepass" => self.users.password = Some(value.to_vec()),
            "aclfile" => self.users.file = path,
            "port" => self.port = port()?,
            "unixsocket" => self.socket = path,
            "unixsocketperm" => {
                let mode = SocketFile::parse_mode(&text).ok_or("write it in octal, as in 770")?;
                self.socket_mode = Some(mode).filter(|mode| *mode != 0);
            }
            "unixsocketgroup" => self.socket_group = path.map(|_| group_id(&text)).transpose()?,
            "replica-announce-ip" | "slave-announce-ip" => {
                if !value.iter().all(u8::is_ascii_graphic) {
                    return Err("it must be an address or a host name".into());
                }
                self.announced_host = path.map(|_| text.into());
            }
            "replica-announce-port" | "slave-announce-port" => self.announced_port = port()?,
            "databases" => {
                self.databases = DATABASES_MAX.min(count(1, i32::MAX.unsigned_abs())? as usize)
            }
            "maxclients" => self.clients_max = count(1, u32::MAX)? as usize,
            "tcp-keepalive" => self.keep_alive_s = count(0, i32::MAX.unsigned_abs())?,
            "daemonize" => self.daemonize = switch(value)?,
            "supervised" => match one_of(value, &["no", "systemd", "auto", "upstart"])? {
                "upstart" => return Err("upstart is not supported; write no".into()),
                how => self.is_supervised = how != "no",
            },
            "pidfile" => self.pid_file = path,
            "loglevel" => self.log_level = one_of(value, &LOG_LEVELS.map(|(name, _)| name))?,
            "logfile" => self.log_file = path,
            "dbfilename" => self.rdb_file = path.unwrap_or_default(),
            "appendfilename" => self.aof_file = file_name()?,
            "appenddirname" => self.aof_dir = file_name()?,
            "tls-port" => self.tls.port = port()?,
            "tls-cert-file" => self.tls.cert_file = path,
            "tls-key-file" => self.tls.key_file = path,
            "tls-ca-cert-file" => self.tls.ca_file = path,
            "tls-auth-clients" => {
                let choice = one_of(value, &["yes", "no", "optional"])?;
                self.tls.lets_anyone_in = choice != "yes";
                self.tls.is_certificate_optional = choice == "optional";
            }
            "tls-auth-clients-user" => {
                self.tls.names_users = one_of(value, &["CN", "off"])? == "CN"
            }
            "tls-protocols" => self.tls.versions = versions(&text)?,
            "tls-replication" => self.tls.for_replication = switch(value)?,
            "tls-cluster" => self.tls.for_cluster = switch(value)?,
            _ => return Err("it is not supported".into()),
        }
        Ok(())
    }
}

/// The addresses of `bind`. A host name stands for its first address, in IPv4 if it has one.
fn addresses(text: &[u8]) -> Result<Vec<Bind>, String> {
    let mut all: Vec<Bind> = Vec::new();
    for (word, number) in String::from_utf8_lossy(text).split_ascii_whitespace().zip(1..) {
        let (host, is_optional) = word.strip_prefix('-').map_or((word, false), |it| (it, true));
        let found = match host {
            "*" => Some(Ipv4Addr::UNSPECIFIED.into()),
            "::*" => Some(Ipv6Addr::UNSPECIFIED.into()),
            _ if host.starts_with('#') => return Err("a comment needs a line of its own".into()),
            _ => (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).min(),
        };
        match found {
            Some(ip) if all.iter().any(|known| known.ip == ip) => {}
            Some(ip) => all.push(Bind { ip, is_optional }),
            None => return Err(format!("word {number} is no address, and no name of one")),
        }
    }
    Ok(all)
}

/// The versions of `tls-protocols` that are spoken here.
fn versions(text: &str) -> Result<Versions, String> {
    let mut spoken = BTreeSet::new();
    for word in text.split_ascii_whitespace() {
        match one_of(word.as_bytes(), &["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"])? {
            "TLSv1.2" => spoken.extend([Version::Tls12]),
            "TLSv1.3" => spoken.extend([Version::Tls13]),
            _ => {}
        }
    }
    match spoken.first().zip(spoken.last()) {
        Some((&min, &max)) => Ok(Versions { min, max }),
        None if text.trim().is_empty() => Ok(Versions::default()),
        None => Err("only TLSv1.2 and TLSv1.3 are spoken".into()),
    }
}

/// The id of a group in `/etc/group`, or the number that is written.
fn group_id(name: &str) -> Result<u32, String> {
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let line = groups.lines().find(|line| line.split(':').next() == Some(name));
    let id = line.and_then(|line| line.split(':').nth(2)).unwrap_or(name);
    id.parse().map_err(|_| "/etc/group has no such group; write its number".into())
}
