//! `serve --config FILE`: a TOML file whose keys are the flags' names; `serve --config-file FILE`: a YAML file as etcd
//! reads it, which has a section for each port's TLS. Either flag also reads the other format.
//!
//! YAML is read by yaml-rust2 ([`crate::yaml`]): it is kept up, needs no C, and gives what is in the file without asking for
//! types.
//!
//! The file is turned into flags and parsed with the others ([`crate::serve::flags`]). So it accepts the same names and values,
//! and gives the same errors.
//!
//! etcd ignores unknown keys, and old files still have keys that etcd has dropped. So an unknown key in a YAML file is harmless,
//! unless it was probably meant as a setting. A key that is nearly the name of a flag is an error. [`refusal`] has the others.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use clap::Arg;
use quorate_settings::{Origin, Place, Review};
use toml::{Table, Value};
use yaml_rust2::Yaml;

use crate::error::CliError;
use crate::numbers;
use crate::quoting::printable;
use crate::serve::flags::{Flags, is_switch};
use crate::serve::foreign;
use crate::yaml::{self, FILE_BYTES_MAX};

/// Flags that name the file, and so cannot be in it.
const NO_KEYS: [&str; 2] = ["config", "config-file"];

/// The value name of flags that are times. [`is_time`] knows them by it.
pub(crate) const TIME: &str = "TIME";

/// What is in etcd's sections for TLS: the key there, and the flag without `peer-`.
const TLS_KEYS: [(&str, &str); 12] = [
    ("allowed-cn", "cert-allowed-cn"),
    ("allowed-hostname", "cert-allowed-hostname"),
    ("auto-tls", "auto-tls"),
    ("ca-file", "trusted-ca-file"),
    ("cert-file", "cert-file"),
    ("client-cert-auth", "client-cert-auth"),
    ("client-cert-file", "client-cert-file"),
    ("client-key-file", "client-key-file"),
    ("crl-file", "crl-file"),
    ("key-file", "key-file"),
    ("skip-client-san-verification", "skip-client-san-verification"),
    ("trusted-ca-file", "trusted-ca-file"),
];

/// What a file is written in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// By `--config`.
    Toml,
    /// By `--config-file`.
    Yaml,
}

impl Format {
    /// The format of a file that was given as one of this format. Its name counts for more, and its text for more still.
    fn of_file(self, path: &Path, text: &str) -> Format {
        let named = match path.extension().and_then(|it| it.to_str()) {
            Some("toml") => Format::Toml,
            Some("yaml" | "yml") => Format::Yaml,
            _ => self,
        };
        let has_keys = |format: &Format| match format {
            Format::Toml => text.parse::<Table>().is_ok(),
            Format::Yaml => yaml::load(text).is_ok_and(|it| it.documents.iter().any(Yaml::is_hash)),
        };
        // A TOML file with a mistake may still be YAML, because any line with a colon and a blank is.
        let is_toml =
            |line: &str| line.split([':', '#']).next().is_some_and(|key| key.contains('='));
        let other = match named {
            Format::Toml => Some(Format::Yaml).filter(|_| !text.lines().any(is_toml)),
            Format::Yaml => Some(Format::Toml),
        };
        [named].into_iter().chain(other).find(has_keys).unwrap_or(named)
    }
}

/// Reads a file, unless it is too long to be a configuration.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let read = || {
        let mut text = Vec::new();
        File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text)?;
        Ok::<_, io::Error>(text)
    };
    let text = read().map_err(|error| error.to_string())?;
    if text.len() > FILE_BYTES_MAX {
        return Err("it is longer than 1 MiB; is it the right file?".into());
    }
    let mut text =
        String::from_utf8(text).map_err(|error| format!("the file is not valid UTF-8: {error}"))?;
    // Some editors begin a file with a byte order mark.
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

/// The flags that a file sets, and the warnings about it.
#[derive(Default)]
pub(crate) struct FileFlags<'a> {
    pub(crate) said: Vec<(&'a Arg, OsString, Origin)>,
    pub(crate) warnings: Vec<String>,
    /// The findings about etcd's keys that are no flags.
    pub(crate) review: Review,
    path: String,
    /// The line of each key.
    lines: BTreeMap<String, usize>,
}

/// Reads a file as flags.
pub(crate) fn read_flags<'a>(
    path: &Path,
    format: Format,
    flags: Flags<'a>,
) -> Result<FileFlags<'a>, CliError> {
    let read = || {
        let text = read(path)?;
        let file = FileFlags { path: crate::quoting::path(path), ..FileFlags::default() };
        match format.of_file(path, &text) {
            Format::Toml => of_toml(&text, flags, file),
            Format::Yaml => of_yaml(&text, flags, file),
        }
    };
    read().map_err(|fault| CliError::ConfigFile { path: path.into(), fault })
}

fn of_toml<'a>(
    text: &str,
    flags: Flags<'a>,
    mut file: FileFlags<'a>,
) -> Result<FileFlags<'a>, String> {
    let table: Table = text.parse().map_err(|error: toml::de::Error| error.to_string())?;
    for (line, number) in text.lines().zip(1..) {
        let key = line.split('=').next().unwrap_or_default();
        file.lines.entry(key.trim().trim_matches(['"', '\'', '[', ']']).into()).or_insert(number);
    }
    for (key, value) in &table {
        let Some(arg) = key_of(flags, key) else {
            let hint = hint(key, keys(flags));
            return Err(file.fault(
                key,
                &format!("unknown key '{key}'{hint} (keys are named as the flags are)"),
            ));
        };
        let why =
            format!("{key}: write a string, a whole number, true or false, or a list of strings");
        let value = as_text(value).ok_or_else(|| file.fault(key, &why))?;
        file.said.push((arg, value.into(), file.origin(key)));
    }
    Ok(file)
}

/// Reads a YAML file. A key without a value has no effect, as in etcd.
fn of_yaml<'a>(
    text: &str,
    flags: Flags<'a>,
    mut file: FileFlags<'a>,
) -> Result<FileFlags<'a>, String> {
    let yaml::Loaded { documents, repeated, lines } = yaml::load(text)?;
    let warnings = repeated.iter().map(|key| {
        format!("the key '{}' is in the file twice; the last one counts", printable(key))
    });
    (file.warnings, file.lines) = (warnings.collect(), lines);
    let mut documents = documents.into_iter().filter(|document| *document != Yaml::Null);
    let sections = match (documents.next(), documents.next()) {
        (None, _) => return Ok(file),
        (Some(Yaml::Hash(sections)), None) => sections,
        _ => return Err("write one document of lines such as `name: n1`".into()),
    };
    for (key, value) in sections {
        let key = key.into_string().ok_or("a key must be a word")?.to_ascii_lowercase();
        let prefix = match key.as_str() {
            "client-transport-security" => "",
            "peer-transport-security" => "peer-",
            "discovery-config" | "socket-options" => {
                file.judge_section(&key, value);
                continue;
            }
            _ => {
                file.add(&key, key_of(flags, &key), value, flags, || hint(&key, keys(flags)))?;
                continue;
            }
        };
        let entries = match value {
            Yaml::Hash(entries) => entries,
            Yaml::Null => continue,
            _ => {
                return Err(file.fault(
                    &key,
                    &format!("{key}: write lines such as `cert-file: server.pem` below it"),
                ));
            }
        };
        for (entry, value) in entries {
            let entry = entry.into_string().ok_or("a key must be a word")?.to_ascii_lowercase();
            let known = TLS_KEYS.iter().find(|(name, _)| *name == entry);
            // The lists have other names for clients than a prefix would give them.
            let arg = known.and_then(|(_, flag)| {
                let is_list =
                    prefix.is_empty() && (flag.starts_with("cert-allowed") || *flag == "crl-file");
                flags.find(&format!("{}{flag}", if is_list { "client-" } else { prefix }))
            });
            let hint = || hint(&entry, TLS_KEYS.iter().map(|(name, _)| *name));
            file.add(&format!("{key}: {entry}"), arg, value, flags, hint)?;
        }
    }
    Ok(file)
}

impl<'a> FileFlags<'a> {
    /// The line of a key. A key that comes from an alias has the line of its section.
    fn line(&self, key: &str) -> usize {
        let section = key.split(": ").next().unwrap_or(key);
        self.lines.get(key).or(self.lines.get(section)).copied().unwrap_or(1)
    }

    fn origin(&self, key: &str) -> Origin {
        Origin::new(&key.replace(": ", "."), Place::Line(self.path.clone(), self.line(key)))
    }

    fn fault(&self, key: &str, why: &str) -> String {
        format!("line {}: {why}", self.line(key))
    }

    /// Judges the keys of a section that stands for no flags. etcd ignores unknown keys there too.
    fn judge_section(&mut self, key: &str, value: Yaml) {
        let text = match value {
            Yaml::Hash(entries) => {
                for (name, value) in entries {
                    let name = name.into_string().unwrap_or_default().to_ascii_lowercase();
                    self.judge_section(&format!("{key}: {name:.100}"), value);
                }
                return;
            }
            Yaml::Array(items) => items.into_iter().filter_map(scalar).collect(),
            value => scalar(value).unwrap_or_default(),
        };
        if !text.is_empty() {
            foreign::judge(
                &key.replace(": ", "."),
                switch(&text),
                &self.origin(key),
                &mut self.review,
            );
        }
    }

    /// Adds a key of a YAML file. `hint` suggests a similar key, if this one is unknown.
    fn add(
        &mut self,
        key: &str,
        arg: Option<&'a Arg>,
        value: Yaml,
        flags: Flags<'_>,
        hint: impl FnOnce() -> String,
    ) -> Result<(), String> {
        if matches!(value, Yaml::Null | Yaml::BadValue) {
            return Ok(());
        }
        let Some(arg) = arg else {
            let (place, name) = key.rsplit_once(": ").unwrap_or(("", key));
            let hint = hint();
            // No flag is a section, so a section is not a misspelt flag.
            if hint.is_empty() || matches!(value, Yaml::Hash(_)) {
                if let Some(why) = refusal(name, !place.is_empty(), &value, flags) {
                    self.review.refuse(self.origin(key), why);
                    return Ok(());
                }
                self.warnings.push(format!(
                    "{}, line {}: the key '{}' has no effect: no flag has this name",
                    self.path,
                    self.line(key),
                    printable(key)
                ));
                return Ok(());
            }
            let place = if place.is_empty() { String::new() } else { format!(" in {place}") };
            return Err(self.fault(key, &format!("unknown key '{name}'{place}{hint}")));
        };
        let text = match value {
            Yaml::Integer(nanoseconds) if is_time(arg) => numbers::time_of_nanoseconds(nanoseconds),
            Yaml::Array(items) => {
                let items: Option<Vec<String>> = items.into_iter().map(scalar).collect();
                items
                    .ok_or_else(|| self.fault(key, &format!("{key}: write a list of strings")))?
                    .join(",")
            }
            value => {
                let fault = "write a string, a number, true or false, or a list";
                let text =
                    scalar(value).ok_or_else(|| self.fault(key, &format!("{key}: {fault}")))?;
                if is_switch(arg) { switch(&text).into() } else { text }
            }
        };
        if !text.is_empty() {
            self.said.push((arg, text.into(), self.origin(key)));
        }
        Ok(())
    }
}

/// Why an unknown key cannot be ignored: the node might run without its TLS, its members or its data directory.
fn refusal(name: &str, is_in_tls: bool, value: &Yaml, flags: Flags<'_>) -> Option<&'static str> {
    Some(match value {
        Yaml::String(text) if text.is_empty() => return None,
        _ if name == "<<" => "a merge is not read; write its keys here",
        _ if is_in_tls => {
            "this section has no such key, and the port might be left open; correct or remove the key"
        }
        _ if is_near_tls_key(name) => {
            "this key belongs below client-transport-security or peer-transport-security"
        }
        _ if !name.starts_with("x-") && has_setting(value, flags) => {
            "no section has this name, so the settings in it would be lost; correct the name, or begin it with x- to keep it for aliases"
        }
        _ => return None,
    })
}

fn is_near_tls_key(name: &str) -> bool {
    nearest(name, TLS_KEYS.iter().map(|(name, _)| *name)).is_some()
}

/// Whether a value has a key, at any depth, that is or resembles a setting.
fn has_setting(value: &Yaml, flags: Flags<'_>) -> bool {
    let is_setting = |name: String| is_near_tls_key(&name) || nearest(&name, keys(flags)).is_some();
    value.as_hash().into_iter().flatten().any(|(name, value)| {
        let name = name.as_str().map(str::to_ascii_lowercase);
        (!value.is_null() && name.is_some_and(is_setting)) || has_setting(value, flags)
    })
}

fn scalar(value: Yaml) -> Option<String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Some(text),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(said) => Some(said.to_string()),
        _ => None,
    }
}

/// A switch with the words of YAML 1.1, which Go's parser still accepts.
fn switch(text: &str) -> &str {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "y" | "on" => "true",
        "no" | "n" | "off" => "false",
        _ => text,
    }
}

fn is_time(arg: &Arg) -> bool {
    arg.get_value_names().is_some_and(|names| names.iter().any(|name| name == TIME))
}

/// The names that keys outside sections may have.
fn keys(flags: Flags<'_>) -> impl Iterator<Item = &str> {
    flags.names().filter(|name| !NO_KEYS.contains(name))
}

/// The flag that a key sets.
fn key_of<'a>(flags: Flags<'a>, key: &str) -> Option<&'a Arg> {
    flags.find_outside(key).filter(|_| !NO_KEYS.contains(&key))
}

/// Suggests the nearest name; empty if none is near.
fn hint<'n>(wanted: &str, names: impl Iterator<Item = &'n str>) -> String {
    nearest(wanted, names).map(|name| format!("; did you mean '{name}'?")).unwrap_or_default()
}

fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Boolean(said) => Some(said.to_string()),
        Value::Array(items) => {
            Some(items.iter().map(Value::as_str).collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}

/// The name that is the fewest slips away from `wanted`, unless they are more than a third of it. A slip adds, drops or
/// replaces one character, or swaps two neighbours.
fn nearest<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names
        .map(|name| (strsim::osa_distance(wanted, name), name))
        .filter(|(slips, name)| slips * 3 <= name.len().max(3))
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::{Cli, Command as Subcommand};

    /// Parses `serve --config FILE` with more flags, with a file of this text.
    fn parse(text: &str, flags: &[&str]) -> Result<crate::serve::ServeArgs, CliError> {
        parse_as("--config", "quorate.toml", text, flags)
    }

    fn parse_as(
        flag: &str,
        name: &str,
        text: &str,
        flags: &[&str],
    ) -> Result<crate::serve::ServeArgs, CliError> {
        let dir = tempfile::tempdir().unwrap();
        let path: PathBuf = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        let mut args: Vec<OsString> = vec!["quorate".into(), "serve".into(), flag.into()];
        args.push(path.into());
        args.extend(flags.iter().map(OsString::from));
        let Cli { command } = crate::parse(args)?;
        match command {
            Subcommand::Serve(args) => {
                args.settings.review.refusal().map_or(Ok(*args), |why| Err(CliError::Misuse(why)))
            }
            other => panic!("{other:?} is not serve"),
        }
    }

    #[test]
    fn a_file_says_what_flags_say() {
        let args = parse(
            "name = 'n1'\nheartbeat-interval = 70\n\
             initial-cluster = ['n1=http://127.0.0.1:1', 'n2=http://127.0.0.1:2']",
            &[],
        )
        .unwrap();
        let settings = args.settings;
        assert_eq!(settings.name, "n1");
        assert_eq!(settings.heartbeat_interval_ms, 70);
        assert_eq!(settings.initial_cluster, ["n1=http://127.0.0.1:1", "n2=http://127.0.0.1:2"]);
    }

    #[test]
    fn either_flag_reads_either_format_under_any_name() {
        for flag in ["--config", "--config-file"] {
            for name in ["node.yaml", "node.yml", "node.toml", "node.conf"] {
                for text in ["name: n1", "name = 'n1'"] {
                    let args = parse_as(flag, name, text, &[]).expect(text);
                    assert_eq!(args.settings.name, "n1", "{flag} {name}: {text}");
                }
            }
        }
        assert_refused("name = 'a: b'\nzone = ", &["TOML"]);
    }

    #[test]
    fn a_flag_wins_over_the_file() {
        let args = parse("name = 'n1'\nelection-timeout = 900", &["--name", "n2"]).unwrap();
        let settings = args.settings;
        assert_eq!((settings.name.as_str(), settings.election_timeout_ms()), ("n2", 900));
    }

    #[test]
    fn a_yaml_file_is_read_as_etcd_reads_it() {
        let text = "# a member\nname: n1\nsnapshot-count: 1000\nwal-dir:\nlog-outputs: [stderr]\n\
                    pre-vote: true\ninitial-cluster: n1=https://127.0.0.1:1,n2=https://127.0.0.1:2\n\
                    client-transport-security:\n  cert-file: a.pem\n  client-cert-auth: true\n\
                    peer-transport-security:\n  trusted-ca-file: ca.pem\n  allowed-cn: peer\n";
        let read = |flags: &[&str]| parse_as("--config-file", "etcd.yaml", text, flags).unwrap();
        let settings = read(&[]).settings;
        assert_eq!((settings.name.as_str(), settings.snapshot_count), ("n1", 1000));
        assert_eq!(settings.initial_cluster.len(), 2);
        assert_eq!(settings.tls.cert_file, Some("a.pem".into()));
        assert!(settings.tls.client_cert_auth && !settings.tls.peer_client_cert_auth);
        assert_eq!(settings.tls.peer_trusted_ca_file, Some("ca.pem".into()));
        assert_eq!(settings.tls.peer_cert_allowed_cn, ["peer"]);
        assert_eq!(read(&["--name", "n2"]).settings.name, "n2");
    }

    #[test]
    fn what_is_wrong_in_a_yaml_file_is_said_with_its_name() {
        for (text, words) in [
            ("\nnmae: n1", &["line 2: unknown key 'nmae'", "did you mean 'name'"][..]),
            ("client-transport-security:\n  cert-fle: a", &["'cert-fle'", "'cert-file'"]),
            ("client-transport-security: a.pem", &["client-transport-security"]),
            ("name: n1\n\nproxy: readonly", &["line 3: proxy: this is no proxy"]),
            (
                "name: n1\ndiscovery-config:\n  token: a",
                &["line 3: discovery-config.token: no discovery"],
            ),
            ("heartbeat-interval: soon", &["line 1: ", "--heartbeat-interval", "soon"]),
            ("heartbeat-interval: 5x", &["write a whole number"]),
            ("name: [", &["etcd.yaml"]),
            ("- n1", &["name: n1"]),
        ] {
            let said = parse_as("--config-file", "etcd.yaml", text, &[]);
            let said = said.expect_err("the file was accepted").to_string();
            assert!(said.contains("etcd.yaml"), "{said}");
            for word in words {
                assert!(said.contains(word), "{said:?} does not say {word:?}");
            }
        }
    }

    #[test]
    fn of_a_yaml_key_that_is_there_twice_the_last_one_counts_and_it_is_told() {
        let args = parse_as("--config-file", "etcd.yaml", "name: n1\nname: n2\n", &[]);
        let args = args.expect("etcd reads it, too");
        assert_eq!(args.settings.name, "n2");
        assert!(args.warnings[0].contains("'name' is in the file twice"), "{:?}", args.warnings);
    }

    /// What k3s and rke2 write for etcd, and what etcd's own sample has in it.
    #[test]
    fn files_that_people_have_for_etcd_are_read_whole() {
        let k3s = "advertise-client-urls: https://10.0.0.1:2379\nclient-transport-security:\n  \
                   cert-file: /tls/server.crt\n  client-cert-auth: true\n  key-file: /tls/server.key\n  \
                   trusted-ca-file: /tls/ca.crt\ndata-dir: /db/etcd\nelection-timeout: 5000\n\
                   experimental-initial-corrupt-check: true\n\
                   experimental-watch-progress-notify-interval: 5000000000\n\
                   grpc-keepalive-timeout: 40000000000\nheartbeat-interval: 500\n\
                   listen-client-http-urls: https://127.0.0.1:2382\n\
                   listen-client-urls: https://127.0.0.1:2379,https://10.0.0.1:2379\n\
                   listen-metrics-urls: http://127.0.0.1:2381\nlisten-peer-urls: https://127.0.0.1:2380\n\
                   log-outputs:\n- stderr\nlogger: zap\nname: node-1a2b3c\npeer-transport-security:\n  \
                   cert-file: /tls/peer.crt\nsnapshot-count: 10000\n";
        let settings = parse_as("--config-file", "config", k3s, &[]).expect("it is read").settings;
        assert_eq!(settings.keyspaces.etcd.watch_progress_notify_interval, "5s");
        assert_eq!(settings.grpc_keepalive_timeout, "40s");
        assert_eq!(settings.listen_client_http_urls, ["https://127.0.0.1:2382"]);
        assert_eq!((settings.election_timeout_ms(), settings.heartbeat_interval_ms), (5000, 500));

        let sample = "\u{feff}---\nname: 'default'\ndata-dir:\nwal-dir:\ncors:\ndiscovery:\n\
                      discovery-fallback: 'proxy'\ninitial-cluster:\nenable-pprof: yes\nproxy: 'off'\n\
                      client-transport-security:\npeer-transport-security:\n  auto-tls: no\n  cert-file:\n  \
                      ca-file: ca.pem\n\
                      log-level: debug\nforce-new-cluster: false\nauto-compaction-retention: \"1\"\n\
                      discovery-config:\n  endpoints: []\nca-fiel:\n\
                      debug: true\nlog-package-levels: etcdmain=CRITICAL\ncolour: red\n\
                      cipher-suites: [\n  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n  \
                      TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384\n]\n";
        let args = parse_as("--config-file", "etcd.conf.yml", sample, &[]).expect("it is read");
        assert!(args.warnings.iter().any(|warning| warning.contains("'colour'")));
        let tls = &args.settings.tls;
        assert!(!tls.peer_auto_tls);
        assert_eq!(tls.peer_trusted_ca_file, Some("ca.pem".into()), "it was called so once");
        assert_eq!(tls.cipher_suites.len(), 2);
    }

    #[test]
    fn a_file_that_is_too_long_or_stands_for_too_much_is_refused() {
        let refused = |flag, text: &str| {
            let refused = parse_as(flag, "etcd.conf", text, &[]).expect_err("it was taken");
            assert_eq!(refused.exit_code(), 2);
            refused.to_string()
        };
        let long = "#".repeat(FILE_BYTES_MAX + 1);
        let long_alone = &long[1..];
        for flag in ["--config", "--config-file"] {
            assert!(refused(flag, &long).contains("longer than 1 MiB"));
            parse_as(flag, "etcd.conf", long_alone, &[]).expect("it is just short enough");
        }
        let mut laughs = String::from("a0: &a0 [ha, ha]\n");
        for level in 1..100 {
            laughs += &format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1);
        }
        assert!(refused("--config-file", &laughs).contains("aliases"));
        let many = format!("a: &a {}\nb: [{}]\n", "a".repeat(1 << 19), "*a, ".repeat(1 << 16));
        assert!(refused("--config-file", &many).contains("aliases"));
        for nested in ["- ".repeat(1 << 19), "[".repeat(100), "{a: ".repeat(100)] {
            assert!(refused("--config-file", &nested).contains("are nested"));
        }
        let shared = "listen-client-urls: &here http://127.0.0.1:1\nadvertise-client-urls: *here\n";
        let settings = parse_as("--config-file", "etcd.yaml", shared, &[]).unwrap().settings;
        assert_eq!(settings.advertise_client_urls, ["http://127.0.0.1:1"]);
    }

    #[track_caller]
    fn assert_refused(text: &str, words: &[&str]) {
        let said = parse(text, &[]).expect_err("the file was accepted").to_string();
        for word in words {
            assert!(said.contains(word), "{said:?} does not say {word:?}");
        }
    }

    #[test]
    fn an_unknown_key_is_answered_with_the_nearest_one() {
        assert_refused(
            "hartbeat-interval = 50",
            &["quorate.toml", "'hartbeat-interval'", "did you mean 'heartbeat-interval'"],
        );
        assert_refused("colour = 'red'", &["unknown key 'colour' ("]);
        assert_refused("config = 'other.toml'", &["unknown key 'config'"]);
    }

    #[test]
    fn a_bad_value_is_refused_as_the_flags_would_be() {
        assert_refused(
            "heartbeat-interval = 'soon'",
            &["quorate.toml", "--heartbeat-interval", "soon"],
        );
        assert_refused("name = { first = 'a' }", &["name", "write a string"]);
        assert_refused("name = ", &["quorate.toml"]);
    }

    #[test]
    fn a_missing_file_is_named() {
        let args = ["quorate", "serve", "--config", "/nowhere/quorate.toml"];
        let said = crate::parse(args.map(OsString::from).into()).unwrap_err().to_string();
        assert!(said.starts_with("/nowhere/quorate.toml: "), "{said}");
    }

    #[test]
    fn the_nearest_name_is_the_one_with_the_fewest_slips_and_far_ones_are_none() {
        for (wanted, expected) in [
            ("nmae", Some("name")),
            ("nam", Some("name")),
            ("data-dirs", Some("data-dir")),
            ("anem", None),
            ("colour", None),
        ] {
            assert_eq!(nearest(wanted, ["name", "data-dir"].into_iter()), expected, "{wanted}");
        }
    }
}
