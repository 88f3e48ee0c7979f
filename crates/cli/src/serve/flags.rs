//! The settings of `serve`, from flags, variables and a file, in the syntax of Go's `flag` package, which etcd uses.
//!
//! | source | wins over | example |
//! |---|---|---|
//! | the command line | all others; the last of several flags wins | `-name=n1` |
//! | this program's variables | etcd's | `QUORATE_NAME=n1` |
//! | etcd's variables | the file | `ETCD_NAME=n1` |
//! | the file of `--config` or `--config-file` | the defaults | `name: n1` |
//!
//! [`read`] collects the values of all sources by flag. Clap then parses one command line with each flag once, so all sources
//! accept the same values and give the same errors. [`Sources`] puts the name of the source into an error.

mod image;

use std::any::TypeId;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{Arg, Command, CommandFactory, FromArgMatches};
use quorate_settings::{Origin, Place, Review};

use super::{Purpose, ServeArgs, foreign};
use crate::bad_value::in_plain_words;
use crate::config_file::{self, Format};
use crate::error::CliError;
use crate::numbers;
use crate::quoting::printable;
use crate::{Cli, Command as Subcommand, home};

/// A flag that `quorate up` gives to its nodes. Variables and files cannot set it.
const INTERNAL: &str = "exit-with-stdin";
/// etcd's prefix for a flag that may still change. Each flag is accepted with and without it.
const UNSETTLED: &str = "experimental-";
/// Flags whose empty value counts. Any other flag with an empty value is as if it was not given.
const MAY_BE_EMPTY: [&str; 2] = ["name", "initial-cluster-token"];

/// Where the value of a flag comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    CommandLine,
    Variable(String),
    /// The key as the file has it, and its line.
    File(Origin),
}

impl Source {
    fn origin(&self, flag: &str) -> Origin {
        match self {
            Source::CommandLine => Origin::new(&format!("--{flag}"), Place::Flag),
            Source::Variable(name) => Origin::new(name, Place::Variable),
            Source::File(origin) => origin.clone(),
        }
    }
}

/// The source of each flag that is set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources(BTreeMap<String, Source>);

impl Sources {
    /// Whether any source sets a flag.
    pub(crate) fn has(&self, flag: &str) -> bool {
        self.0.contains_key(flag)
    }

    /// The error with the variable or the file that set a flag, instead of the flag. None if the error names no flag of a
    /// variable or a file.
    pub(crate) fn blame(&self, error: &str) -> Option<String> {
        let mut said = error.to_owned();
        let (mut lines, mut is_other) = (Vec::new(), false);
        // The longest first: one flag's name may begin with another's.
        let mut flags: Vec<_> = self.0.iter().collect();
        flags.sort_by_key(|(flag, _)| std::cmp::Reverse(flag.len()));
        for (flag, source) in flags {
            let flag = format!("--{flag}");
            match source {
                Source::CommandLine => {}
                Source::Variable(name) => {
                    let replaced = replace_word(&said, &flag, name);
                    is_other |= replaced != said;
                    said = replaced;
                }
                Source::File(Origin { place: Place::Line(file, line), .. })
                    if replace_word(&said, &flag, "") != said =>
                {
                    lines.push((error.find(&flag), file, line));
                }
                Source::File(_) => {}
            }
        }
        // An error begins with the flag that it is about.
        match lines.into_iter().min() {
            Some((_, file, line)) => Some(format!("{file}, line {line}: {said}")),
            None => is_other.then_some(said),
        }
    }
}

/// Replaces a flag, together with the name of its value if that follows. Longer names that begin with it stay.
fn replace_word(text: &str, flag: &str, name: &str) -> String {
    let mut replaced = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(flag) {
        let (before, found) = rest.split_at(at);
        let behind = &found[flag.len()..];
        replaced.push_str(before);
        if behind.starts_with(|c: char| c.is_alphanumeric() || c == '-') {
            replaced.push_str(flag);
            rest = behind;
            continue;
        }
        replaced.push_str(name);
        let value_name = behind.strip_prefix(" <").and_then(|value| value.split_once('>'));
        rest = value_name.map_or(behind, |(_, behind)| behind);
    }
    replaced + rest
}

/// The flags of `serve`, by all their names.
#[derive(Clone, Copy)]
pub(crate) struct Flags<'a>(&'a Command);

impl<'a> Flags<'a> {
    /// The flag of this name, which may be an earlier one.
    pub(crate) fn find(self, name: &str) -> Option<&'a Arg> {
        let named = |name: &str| {
            self.0.get_arguments().find(|arg| {
                arg.get_long() == Some(name)
                    || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
            })
        };
        named(name).or_else(|| named(name.strip_prefix(UNSETTLED)?))
    }

    /// The flag of this name, if a variable or a file may set it.
    pub(crate) fn find_outside(self, name: &str) -> Option<&'a Arg> {
        self.find(name).filter(|arg| !matches!(arg.get_long(), Some(INTERNAL | "help" | "version")))
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'a str> {
        self.0.get_arguments().filter_map(Arg::get_long).filter(|long| *long != INTERNAL)
    }
}

/// Whether a flag may stand without a value.
pub(crate) fn is_switch(arg: &Arg) -> bool {
    arg.is_require_equals_set() || !arg.get_action().takes_values()
}

/// The value and the source of each flag.
#[derive(Default)]
struct Gathered(BTreeMap<String, (OsString, Source)>);

impl Gathered {
    /// Adds the values of one more source. Values from earlier sources stay.
    fn add(&mut self, said: Vec<(&Arg, OsString, Source)>) {
        for (arg, value, source) in said {
            let Some(long) = arg.get_long() else { continue };
            self.0.entry(long.to_owned()).or_insert_with(|| (normal(arg, value), source));
        }
    }
}

/// A value as clap takes it: numbers and switches as Go writes them, lists without blanks and empty entries.
fn normal(arg: &Arg, value: OsString) -> OsString {
    let Some(text) = value.to_str() else { return value };
    if is_switch(arg) {
        return numbers::switch(text).map_or(value.clone(), |is_on| is_on.to_string().into());
    }
    if arg.get_value_delimiter().is_some() {
        let entries: Vec<&str> = text.split(',').map(str::trim).filter(|e| !e.is_empty()).collect();
        return entries.join(",").into();
    }
    if is_text(arg) {
        return value;
    }
    numbers::whole(text).map_or(value.clone(), |number| number.to_string().into())
}

fn is_text(arg: &Arg) -> bool {
    let kind = arg.get_value_parser().type_id();
    [TypeId::of::<String>(), TypeId::of::<PathBuf>()].iter().any(|text| kind == *text)
}

/// The flags on the command line, and the rest of the line from the first word that is not a flag of `serve`.
fn of_command_line<'a>(
    flags: Flags<'a>,
    line: &[OsString],
) -> (Vec<(&'a Arg, OsString, Source)>, Vec<OsString>) {
    let mut said = Vec::new();
    let mut rest = line.iter();
    while let Some(word) = rest.next() {
        let unread =
            || std::iter::once(word.clone()).chain(rest.as_slice().iter().cloned()).collect();
        let bytes = word.as_bytes();
        let Some(body) = bytes.strip_prefix(b"--").or_else(|| bytes.strip_prefix(b"-")) else {
            return (said, unread());
        };
        let (name, value) = match body.iter().position(|byte| *byte == b'=') {
            Some(at) => (&body[..at], Some(OsStr::from_bytes(&body[at + 1..]).to_owned())),
            None => (body, None),
        };
        let name = String::from_utf8_lossy(name);
        let Some(arg) = flags.find(&name) else {
            // Clap suggests the right flag only if there are two dashes.
            let body = OsString::from_vec([b"--", body].concat());
            let is_word = name.len() > 1 && !name.starts_with('-');
            let mut unread: Vec<OsString> = unread();
            if is_word {
                unread[0] = body;
            }
            return (said, unread);
        };
        let value = match value {
            Some(value) => value,
            None if is_switch(arg) => "true".into(),
            None => match rest.next() {
                Some(value) => value.clone(),
                None => return (said, vec![format!("--{name}").into()]),
            },
        };
        said.push((arg, value, Source::CommandLine));
    }
    // The last one wins.
    said.reverse();
    (said, Vec::new())
}

/// The flags set by variables whose names begin with `prefix`, and the variables that name no flag. An empty variable is as
/// if it was not set, as in etcd.
fn of_variables<'a>(
    flags: Flags<'a>,
    prefix: &str,
    variables: &[(String, OsString)],
) -> (Vec<(&'a Arg, OsString, Source)>, Vec<String>) {
    let (mut said, mut unknown) = (Vec::new(), Vec::new());
    for (variable, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
        let Some(name) = variable.strip_prefix(prefix) else { continue };
        let name = name.to_ascii_lowercase().replace('_', "-");
        match flags.find_outside(&name) {
            Some(arg) => said.push((arg, value.clone(), Source::Variable(variable.clone()))),
            None => unknown.push(variable.clone()),
        }
    }
    // The present name of a flag wins over an earlier one.
    said.sort_by_key(|(arg, _, source)| match source {
        Source::Variable(name) => name.len() - prefix.len() != arg.get_long().map_or(0, str::len),
        _ => false,
    });
    (said, unknown)
}

/// Whether a `QUORATE_` variable is for the build or another command, or comes from Kubernetes, which sets some in every
/// container that runs beside a service named `quorate`.
fn is_for_others(command: &Command, variable: &str) -> bool {
    const PREFIXES: [&str; 3] = ["QUORATE_SERVICE_", "QUORATE_PORT", "QUORATE_LOCK_"];
    let mut args = command.get_subcommands().flat_map(Command::get_arguments);
    matches!(variable, "QUORATE_RECORD" | "QUORATE_SEEDS" | "QUORATE_COMMIT" | image::VARIABLE)
        || PREFIXES.iter().any(|prefix| variable.starts_with(prefix))
        || args.any(|arg| arg.get_env() == Some(OsStr::new(variable)))
        || command.get_subcommands().any(|inner| is_for_others(inner, variable))
}

/// Reads `quorate serve …`.
pub(crate) fn read(args: &[OsString]) -> Result<Cli, CliError> {
    read_with(args, &variables())
}

/// The variables of this process.
pub(crate) fn variables() -> Vec<(String, OsString)> {
    let variables = std::env::vars_os();
    variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect()
}

/// Reads a command line that begins with `quorate serve`.
pub(crate) fn serve_args(
    args: &[OsString],
    variables: &[(String, OsString)],
    purpose: Purpose,
) -> Result<Box<ServeArgs>, CliError> {
    let Subcommand::Serve(mut serve) = read_with(args, variables)?.command else {
        unreachable!("the command line of serve was read as that of another command")
    };
    serve.purpose = purpose;
    Ok(serve)
}

fn read_with(args: &[OsString], variables: &[(String, OsString)]) -> Result<Cli, CliError> {
    let command = crate::help::laid_out(Cli::command());
    let known = command.find_subcommand("serve").expect("serve is a subcommand").clone();
    let flags = Flags(&known);
    let mut gathered = Gathered::default();
    let (mut warnings, mut review) = (Vec::new(), Review::default());
    let (said, unread) = of_command_line(flags, &args[2..]);
    gathered.add(said);
    let (mut said, others) = of_variables(flags, "QUORATE_", variables);
    let of_image = image::take_data_dir(&mut said, variables);
    gathered.add(said);
    let (said, mut unknown) = of_variables(flags, "ETCD_", variables);
    gathered.add(said);
    unknown.extend(others.into_iter().filter(|name| !is_for_others(&command, name)));
    if !unknown.is_empty() {
        let unknown = unknown.iter().map(|name| printable(name)).collect::<Vec<_>>().join(", ");
        warnings.push(format!(
            "no flag has the name of these variables, so they have no effect: {unknown}"
        ));
    }
    if let Some((path, format)) = file_of(&gathered)? {
        // A file that a lower source names is not read.
        gathered.0.remove(match format {
            Format::Toml => "config-file",
            Format::Yaml => "config",
        });
        let file = config_file::read_flags(&path, format, flags)?;
        let said =
            file.said.into_iter().map(|(arg, value, origin)| (arg, value, Source::File(origin)));
        gathered.add(said.collect());
        warnings.extend(file.warnings);
        review = file.review;
    }
    if let Some((_, folder, source)) = of_image {
        let keeps_other = gathered.0.get(image::FLAG).is_some_and(|(other, source)| {
            matches!(source, Source::CommandLine)
                || image::yields_to(folder.as_ref(), other.as_ref())
        });
        if !keeps_other {
            gathered.0.insert(image::FLAG.into(), (folder, source));
        }
    }
    for (flag, (value, source)) in gathered.0.iter().filter(|(_, (value, _))| !value.is_empty()) {
        foreign::judge(flag, &value.to_string_lossy(), &source.origin(flag), &mut review);
    }
    let sources = gathered.0.iter().map(|(flag, (_, source))| (flag.clone(), source.clone()));
    let sources = Sources(sources.collect());
    let mut line: Vec<OsString> = args[..2].to_vec();
    line.extend(gathered.0.into_iter().filter_map(|(flag, (value, _))| word(flags, &flag, value)));
    line.extend(unread);
    let wrong = |error: clap::Error| {
        let error = in_plain_words(error, &known);
        let said = error.to_string();
        let said = said.strip_prefix("error: ").unwrap_or(&said);
        match sources.blame(said.lines().next().unwrap_or_default()) {
            Some(said) => CliError::Misuse(said),
            None => error.exit(),
        }
    };
    // The variables were read above.
    let command = command.mut_subcommand("serve", |serve| {
        let serve = home::expanding(serve.mut_args(|arg| arg.env(Resettable::Reset)));
        serve.display_name("quorate").version(crate::version::own_text())
    });
    let matches = command.try_get_matches_from(line).map_err(wrong)?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(wrong)?;
    if let Subcommand::Serve(serve) = &mut cli.command {
        (serve.sources, serve.warnings, serve.settings.review) = (sources, warnings, review);
    }
    Ok(cli)
}

/// A flag as clap parses it; none if it is as if it was not given.
fn word(flags: Flags<'_>, flag: &str, value: OsString) -> Option<OsString> {
    let arg = flags.find(flag)?;
    if !arg.get_action().takes_values() {
        return (value == "true").then(|| format!("--{flag}").into());
    }
    if value.is_empty() && is_text(arg) && !MAY_BE_EMPTY.contains(&flag) {
        return None;
    }
    let mut word = OsString::from(format!("--{flag}="));
    word.push(value);
    Some(word)
}

/// The file to read: one that the command line names wins over one of a variable.
fn file_of(gathered: &Gathered) -> Result<Option<(PathBuf, Format)>, CliError> {
    let rank = |flag: &str| match gathered.0.get(flag) {
        Some((path, _)) if path.is_empty() => None,
        Some((_, Source::CommandLine)) => Some(0),
        Some((_, Source::Variable(name))) if name.starts_with("QUORATE_") => Some(1),
        Some(_) => Some(2),
        None => None,
    };
    let (flag, format) = match (rank("config"), rank("config-file")) {
        (None, None) => return Ok(None),
        (Some(toml), Some(yaml)) if toml == yaml => {
            let both = "--config and --config-file cannot be used together: give one file";
            return Err(CliError::Misuse(both.into()));
        }
        (Some(_), None) => ("config", Format::Toml),
        (Some(toml), Some(yaml)) if toml < yaml => ("config", Format::Toml),
        _ => ("config-file", Format::Yaml),
    };
    let path = gathered.0.get(flag).map(|(path, _)| home::expand(path.into())).transpose();
    let path = path.map_err(|fault| CliError::Misuse(format!("--{flag}: {fault}")))?;
    Ok(path.map(|path| (path, format)))
}

/// A program that is called `etcd` is `quorate serve`, so that a unit file, an image or a manifest that was written for etcd
/// can stay as it is.
pub(crate) fn called_as_etcd(mut args: Vec<OsString>) -> Vec<OsString> {
    let name = args.first().and_then(|path| std::path::Path::new(path).file_name());
    if name == Some(OsStr::new("etcd")) {
        match args.get(1).and_then(|word| word.to_str()) {
            Some("--version" | "-version") => args[1] = "version".into(),
            _ => args.insert(1, "serve".into()),
        }
    }
    args
}

#[cfg(test)]
mod tests {
    use quorate_server::Settings;

    use super::*;

    fn serve(line: &[&str], variables: &[(&str, &str)]) -> Result<ServeArgs, CliError> {
        let line = ["quorate", "serve"].iter().chain(line).map(OsString::from);
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.into()));
        let args =
            serve_args(&line.collect::<Vec<_>>(), &variables.collect::<Vec<_>>(), Purpose::Start)?;
        args.settings.review.refusal().map_or(Ok(*args), |why| Err(CliError::Misuse(why)))
    }

    fn settings(line: &[&str], variables: &[(&str, &str)]) -> Settings {
        serve(line, variables).expect("it is right").settings
    }

    #[test]
    fn flags_are_written_as_in_go() {
        let line = [
            "-name=n1",
            "-snapshot-count",
            "0x10",
            "--name",
            "n2",
            "-audit=T",
            "--auto-tls",
            "--quota-backend-bytes",
            "-1",
            "--initial-cluster= n2=http://127.0.0.1:1 ,, n3=http://127.0.0.1:2,",
            "--cert-file=",
            "--experimental-corrupt-check-time=5m",
        ];
        let settings = settings(&line, &[]);
        assert_eq!((settings.name.as_str(), settings.snapshot_count), ("n2", 16));
        assert!(settings.audit && settings.tls.auto_tls);
        assert_eq!(settings.quota_backend_bytes, -1);
        assert_eq!(settings.initial_cluster, ["n2=http://127.0.0.1:1", "n3=http://127.0.0.1:2"]);
        assert_eq!(settings.tls.cert_file, None);
        assert_eq!(settings.corrupt_check_time, "5m");
    }

    #[test]
    fn a_variable_that_names_no_flag_is_told_unless_it_is_for_another_command() {
        let variables = [
            ("QUORATE_INITIAL_CLUSTERS", "n1=http://127.0.0.1:1"),
            ("ETCD_QUOTA_BACKEND_BYTE", "5"),
            ("QUORATE_ENDPOINTS", "127.0.0.1:2379"),
            ("QUORATE_CACERT", "ca.pem"),
            ("QUORATE_USER", "root"),
            ("QUORATE_SERVICE_HOST", "10.0.0.1"),
            ("QUORATE_PORT_2379_TCP", "tcp://10.0.0.1:2379"),
        ];
        let warnings = serve(&[], &variables).expect("it is read").warnings.join(" ");
        let (told, untold) = variables.split_at(2);
        assert!(told.iter().all(|(name, _)| warnings.contains(name)), "{warnings}");
        assert!(!untold.iter().any(|(name, _)| warnings.contains(name)), "{warnings}");
    }

    #[test]
    fn a_flag_wins_over_a_variable_and_this_programs_over_etcds() {
        let variables = [
            ("ETCD_NAME", "etcds"),
            ("QUORATE_NAME", "ours"),
            ("ETCD_DATA_DIR", "/data"),
            ("ETCD_CLIENT_CERT_AUTH", "1"),
            ("ETCD_CERT_FILE", ""),
            ("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"),
            ("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1h"),
            ("ETCD_CORRUPT_CHECK_TIME", "2h"),
        ];
        let of_variables = settings(&[], &variables);
        assert_eq!(of_variables.name, "ours");
        assert_eq!(of_variables.data_dir, Some("/data".into()));
        assert!(of_variables.tls.client_cert_auth);
        assert_eq!(of_variables.keyspaces.etcd.watch_progress_notify_interval, "5s");
        assert_eq!(of_variables.corrupt_check_time, "2h", "a flag's own name comes first");
        assert_eq!(settings(&["--name", "flags"], &variables).name, "flags");
    }

    #[test]
    fn a_volume_of_etcd_wins_over_the_empty_folder_of_the_image() {
        let root = tempfile::tempdir().expect("a folder");
        let [own, beside] = ["own", "beside"].map(|it| root.path().join(it).display().to_string());
        std::fs::create_dir(&own).expect("a folder");
        let chosen = |line: &[&str], image: &str, etcds: &str| {
            let variables = [
                ("QUORATE_DATA_DIR", own.as_str()),
                (image::VARIABLE, image),
                ("ETCD_DATA_DIR", etcds),
            ];
            let args = serve(line, &variables).expect("it is right");
            assert_eq!(args.warnings, [""; 0]);
            args.settings.data_dir.expect("it is set").display().to_string()
        };
        // This folder is on another file system, as a volume is.
        let volume = "/dev/etcd";
        assert_eq!(chosen(&[], &own, volume), volume);
        assert_eq!(chosen(&["--data-dir", &beside], &own, volume), beside);
        for (image, etcds) in
            [(own.as_str(), beside.as_str()), (&own, ""), ("", volume), ("/other", volume)]
        {
            assert_eq!(chosen(&[], image, etcds), own);
        }
        std::fs::write(root.path().join("own/IDENTITY"), "").expect("a file");
        assert_eq!(chosen(&[], &own, volume), own);
    }

    #[test]
    fn what_is_wrong_with_a_variable_is_said_with_its_name() {
        for (variable, value, words) in [
            ("ETCD_HEARTBEAT_INTERVAL", "abc", "'ETCD_HEARTBEAT_INTERVAL'"),
            ("QUORATE_PROXY", "on", "QUORATE_PROXY: this is no proxy"),
            ("ETCD_DISCOVERY", "http://a", "ETCD_DISCOVERY: no discovery service"),
        ] {
            let said = serve(&[], &[(variable, value)]).expect_err("it was taken");
            assert_eq!(said.exit_code(), 2);
            let said = said.to_string();
            assert!(said.contains(words) && !said.starts_with("--"), "{said}");
        }
        let args = serve(&["--name=a"], &[("ETCD_LISTEN_PEER_URLS", "x")]).expect("it is text");
        let said = args.sources.blame("--listen-peer-urls x: no; --name a").expect("it is known");
        assert_eq!(said, "ETCD_LISTEN_PEER_URLS x: no; --name a");
        assert_eq!(args.sources.blame("--name a: no"), None);
        assert_eq!(args.sources.blame("--listen-peer-urls-of-others"), None);
    }

    #[test]
    fn the_file_of_a_flag_is_read_and_not_that_of_a_variable() {
        let dir = tempfile::tempdir().expect("a directory");
        let (toml, yaml) = (dir.path().join("a.toml"), dir.path().join("b.yaml"));
        std::fs::write(&toml, "name = 'toml'").expect("there is room");
        std::fs::write(&yaml, "name: yaml").expect("there is room");
        let (toml, yaml) = (toml.to_str().expect("text"), yaml.to_str().expect("text"));
        assert_eq!(settings(&["--config", toml], &[("ETCD_CONFIG_FILE", yaml)]).name, "toml");
        assert_eq!(settings(&["-config-file", yaml], &[("QUORATE_CONFIG", toml)]).name, "yaml");
        assert_eq!(settings(&[], &[("ETCD_CONFIG_FILE", yaml)]).name, "yaml");
        let both = serve(&["--config", toml, "--config-file", yaml], &[]).expect_err("two files");
        assert!(both.to_string().contains("cannot be used together"));
    }

    #[test]
    fn a_variable_that_is_no_flag_is_warned_of_and_one_of_other_programs_is_not() {
        let variables = [("ETCD_NMAE", "n1"), ("QUORATE_ENDPOINTS", "a:1"), ("HOME", "/root")];
        let warnings = serve(&[], &variables).expect("it starts").warnings;
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("ETCD_NMAE"), "{warnings:?}");
    }

    #[test]
    fn an_election_waits_for_five_heartbeats_at_least_unless_it_is_told_otherwise() {
        for (line, election_ms) in [
            (&[][..], 500),
            (&["--heartbeat-interval=10"], 500),
            (&["--heartbeat-interval=200"], 1000),
            (&["--heartbeat-interval=200", "--election-timeout=3000"], 3000),
        ] {
            assert_eq!(settings(line, &[]).election_timeout_ms(), election_ms, "{line:?}");
        }
    }

    #[test]
    fn a_program_that_is_called_etcd_serves() {
        let called = |words: &[&str]| called_as_etcd(words.iter().map(OsString::from).collect());
        assert_eq!(called(&["/usr/bin/etcd", "-name=n1"]), ["/usr/bin/etcd", "serve", "-name=n1"]);
        assert_eq!(called(&["/usr/bin/etcd", "--version"]), ["/usr/bin/etcd", "version"]);
        assert_eq!(called(&["quorate", "up"]), ["quorate", "up"]);
    }
}
