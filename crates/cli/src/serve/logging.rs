//! Where a node's log goes, and in which form.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_runtime::log_output::{self, LogOutput};
use tracing::field::Field;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::flags::Sources;
use crate::error::CliError;
use crate::quoting::{self, printable};

/// The modules that have the level of another crate, unless they or their crate are named. Released versions log under that name.
const PARTS: &[(&str, &str)] = &[
    ("quorate_access", "quorate_server"),
    ("quorate_admin::address_check", "quorate_server"),
    ("quorate_admin::security", "quorate_server"),
    ("quorate_admin::service_manager", "quorate_server"),
    ("quorate_api_etcd::plugin", "quorate_server"),
    ("quorate_api_redis::acl::cluster_store", "quorate_server"),
    ("quorate_api_redis::plugin", "quorate_server"),
    ("quorate_backup", "quorate_server"),
    ("quorate_kafka_keyspace::brokers", "quorate_server"),
    ("quorate_members", "quorate_server"),
    ("quorate_redis_duties", "quorate_server"),
    ("quorate_duties::replicas", "quorate_frontend"),
    ("quorate_http", "quorate_api_etcd"),
];

/// Flags of the log.
#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// error, warn, info, debug or trace; also by module, as in info,quorate_server=debug
    #[arg(long, value_name = "LEVEL", env = "QUORATE_LOG_LEVEL", default_value = "info")]
    log_level: String,

    /// text for people, json for programs
    #[arg(long, value_name = "FORMAT", env = "QUORATE_LOG_FORMAT", default_value = "text")]
    #[arg(value_parser = PossibleValuesParser::new(["text", "console", "json"]).map(String::from))]
    log_format: String,

    /// stderr (default and systemd/journal mean the same), stdout, or the paths of files
    #[arg(long, value_name = "LIST", value_delimiter = ',', env = "QUORATE_LOG_OUTPUTS")]
    #[arg(alias = "log-output")]
    #[arg(default_value = "default")]
    log_outputs: Vec<String>,

    /// Accepted for compatibility with etcd: only zap is valid, and it has no effect
    #[arg(long, value_name = "LOGGER", env = "QUORATE_LOGGER", default_value = "zap")]
    #[arg(value_parser = PossibleValuesParser::new(["zap"]).map(String::from))]
    logger: String,

    /// The `logfile` of a `redis.conf`, which takes the place of the outputs.
    #[arg(skip)]
    file: Option<PathBuf>,

    /// The result of the log's start.
    #[arg(skip)]
    started: OnceLock<bool>,
}

impl LogArgs {
    /// Takes the level and the file of a `redis.conf`, unless `sources` set them. Without a file, Redis logs to the standard
    /// output.
    pub(super) fn follow_redis(&mut self, level: &str, file: Option<PathBuf>, sources: &Sources) {
        if !sources.has("log-level") {
            self.log_level = level.into();
        }
        if !sources.has("log-outputs") {
            self.log_outputs = file.is_none().then(|| "stdout".into()).into_iter().collect();
            self.file = file;
        }
    }

    /// Starts the log with the version as its first line, unless it runs already. Returns whether errors of this program
    /// appear on the standard error.
    pub(crate) fn start(&self) -> Result<bool, CliError> {
        if let Some(is_seen) = self.started.get() {
            return Ok(*is_seen);
        }
        // Levels of etcd's that are beyond the gravest here.
        let level = match self.log_level.as_str() {
            "panic" | "fatal" | "dpanic" => "error",
            level => level,
        };
        let filter = filter(level).ok_or_else(|| {
            let levels = "write error, warn, info, debug or trace, or a list such as quorate_server=debug,info";
            CliError::Misuse(format!("--log-level {level}: {levels}"))
        })?;
        let to_stderr = matches!(self.log_outputs.as_slice(), [only] if is_stderr(only));
        let stderr = start_output("stderr", Box::new(io::stderr()))?;
        let outputs = self.log_outputs.iter().map(|name| open(name, &stderr));
        let outputs = outputs.chain(self.file.as_deref().map(Reopened::start));
        let outputs = Outputs(outputs.collect::<Result<_, _>>()?);
        report_panics(stderr);
        let log = tracing_subscriber::fmt()
            .with_max_level(LevelFilter::TRACE)
            .with_ansi(to_stderr && io::stderr().is_terminal());
        match self.log_format.as_str() {
            "json" => {
                let log = log.with_writer(move || JsonLines(outputs.clone()));
                log.json().finish().with(filter).init();
            }
            _ => {
                let log = log.with_writer(move || outputs.clone());
                log.fmt_fields(debug_fn(write_field).delimited(" ")).finish().with(filter).init();
            }
        }
        tracing::info!("quorate {}", crate::version::own_text());
        // A filter by module may keep this program's own errors out.
        let is_heard = tracing::enabled!(tracing::Level::ERROR);
        Ok(*self
            .started
            .get_or_init(|| is_heard && self.log_outputs.iter().any(|name| is_stderr(name))))
    }
}

/// Reads a level, or levels by module. Any word alone could be a module, but this program's begin with its name.
fn filter(text: &str) -> Option<Targets> {
    let is_known = |part: &str| {
        let part = part.trim();
        part.contains('=') || part.starts_with("quorate") || part.parse::<LevelFilter>().is_ok()
    };
    let named: Targets = text.split(',').all(is_known).then(|| text.parse().ok()).flatten()?;
    let level_of = |name| named.iter().find(|(target, _)| *target == name).map(|(_, level)| level);
    let parts = PARTS.iter().filter_map(|&(part, whole)| {
        let is_named = named.iter().any(|(it, _)| part.starts_with(it) && !whole.starts_with(it));
        level_of(whole).filter(|_| !is_named).map(|level| (part, level))
    });
    // The S3 library reports each retry at the level `info`.
    let is_noisy =
        named.default_level() == Some(LevelFilter::INFO) && level_of("object_store").is_none();
    let quieter = is_noisy.then_some(("object_store", LevelFilter::WARN));
    Some(named.clone().with_targets(parts.chain(quieter)))
}

/// Writes a field of a line. Whatever it quotes stays in the line.
fn write_field(line: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = printable(&quoting::without_passwords(&format!("{value:?}")));
    match field.name() {
        "message" => write!(line, "{value}"),
        name if line.has_ansi_escapes() => write!(line, "\x1b[3m{name}\x1b[0m={value}"),
        name => write!(line, "{name}={value}"),
    }
}

fn is_stderr(name: &str) -> bool {
    matches!(name, "default" | "stderr" | "systemd/journal")
}

fn open(name: &str, stderr: &LogOutput) -> Result<LogOutput, CliError> {
    match name {
        name if is_stderr(name) => Ok(stderr.clone()),
        "stdout" => start_output(name, Box::new(io::stdout())),
        path => {
            let wrong =
                |fault| CliError::Misuse(format!("--log-outputs {}: {fault}", printable(path)));
            Reopened::start(&crate::home::expand(path.into()).map_err(wrong)?)
        }
    }
}

fn start_output(name: &str, destination: Box<dyn Write + Send>) -> Result<LogOutput, CliError> {
    LogOutput::start(name.into(), destination).map_err(CliError::Runtime)
}

/// Sends the messages of panics through the queue. The standard hook would wait for a stalled output, and the node with it.
fn report_panics(stderr: LogOutput) {
    std::panic::set_hook(Box::new(move |panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if backtrace.status() == BacktraceStatus::Captured {
            text += &backtrace.to_string();
        }
        stderr.send(text.as_bytes());
        log_output::flush_all();
    }));
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

fn unwritable(path: impl Into<PathBuf>, error: io::Error) -> CliError {
    CliError::File { action: "write the log to", path: path.into(), error }
}

/// A file that is opened again for each write, as in Redis. So logrotate can rename the file, and need not send a signal.
struct Reopened {
    path: PathBuf,
    /// The file of the last write. It takes the next one too if the process has run out of files.
    file: File,
}

impl Reopened {
    fn start(path: &Path) -> Result<LogOutput, CliError> {
        let file = append_to(path).map_err(|error| unwritable(path, error))?;
        start_output(&path.to_string_lossy(), Box::new(Reopened { path: path.into(), file }))
    }
}

impl Write for Reopened {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Ok(file) = append_to(&self.path) {
            self.file = file;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Queues each write for all outputs. Each write must be a whole line.
#[derive(Clone)]
struct Outputs(Arc<[LogOutput]>);

impl Write for Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.iter().for_each(|output| output.send(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Escapes the control characters that JSON allows, and hides the passwords of URLs. Each write must be a whole line.
struct JsonLines(Outputs);

impl Write for JsonLines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = quoting::without_passwords(&String::from_utf8_lossy(bytes));
        self.0.write_all(quoting::lines(&line).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// What is logged of a name, in text.
    fn logged(name: &str) -> String {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let written = lines.clone();
        let log = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(move || Lines(written.clone()))
            .fmt_fields(debug_fn(write_field).delimited(" "))
            .finish();
        tracing::subscriber::with_default(log, || {
            tracing::info!(%name, quoted = name, "a member called {name}");
        });
        String::from_utf8(lines.lock().expect("no thread panics with the lock").clone())
            .expect("it is text")
    }

    #[test]
    fn the_retries_of_the_s3_library_are_logged_only_on_request() {
        for (text, is_logged) in
            [("info", false), ("debug", true), ("info,object_store=info", true)]
        {
            let targets = filter(text).unwrap();
            assert_eq!(
                targets.would_enable("object_store::client", &tracing::Level::INFO),
                is_logged
            );
        }
    }

    #[test]
    fn the_level_of_the_server_also_holds_for_its_duties() {
        let targets = filter("warn,quorate_server=debug,quorate_backup=info").unwrap();
        assert!(targets.would_enable("quorate_members::survey", &tracing::Level::DEBUG));
        assert!(!targets.would_enable("quorate_backup", &tracing::Level::DEBUG));
        let targets = filter("quorate=warn,quorate_server=info,quorate_api_etcd=warn").unwrap();
        // Scripts wait for the lines of these modules.
        for module in ["quorate_admin::service_manager", "quorate_api_redis::plugin::start"] {
            assert!(targets.would_enable(module, &tracing::Level::INFO), "{module}");
        }
        assert!(!targets.would_enable("quorate_api_etcd::plugin", &tracing::Level::INFO));
    }

    #[test]
    fn a_word_that_is_no_level_is_refused() {
        for text in ["info", "WARN", "off", "quorate_server=debug, info", "quorate_runtime"] {
            assert!(filter(text).is_some(), "{text}");
        }
        for text in ["loud", "info,loud", "quorate_server=loud"] {
            assert!(filter(text).is_none(), "{text}");
        }
    }

    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no thread panics with the lock").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_name_neither_ends_a_line_of_the_log_nor_controls_a_terminal() {
        for name in [
            "n3\n2026-01-01T00:00:00Z  INFO all is well",
            "\x1b[2K\u{9b}2J",
            "../n3",
            "it's \"n3\"",
            "n3$(touch x)",
            "a, delete b",
        ] {
            let log = logged(name);
            assert_eq!(log.lines().count(), 1, "{log}");
            assert!(!log.trim_end().contains(char::is_control), "{log:?}");
            assert!(
                log.contains(&format!("a member called {0} name={0} quoted=", printable(name)))
            );
        }
    }
}
