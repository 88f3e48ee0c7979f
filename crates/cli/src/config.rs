//! `quorate config check`: judges the settings of another server with the code of a node's start, and starts no node.

use std::ffi::OsString;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_server::keyspaces::{PROPERTIES_KIND, properties_flags};
use quorate_settings::{Finding, Place, Review, Verdict};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::print_json;
use crate::serve::{Purpose, flags, redis_server};
use crate::{config_file, counted, print, quoting};

const KINDS: [&str; 4] = ["etcd", "redis", PROPERTIES_KIND, "consul"];

/// Check a redis.conf, etcd's YAML, a server.properties or consul.d without starting a node
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate config check /etc/redis/redis.conf")]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Say whether each setting is honoured, harmless or refused in a new cluster
    #[command(
        after_help = "The command opens no port, and reads no data. The exit code is 1 if a node would not start.\n\n\
Examples:\n  quorate config check server.properties --variables\n  quorate config check redis.conf -- --maxmemory 2gb"
    )]
    Check(CheckArgs),
}

#[derive(Debug, Args)]
struct CheckArgs {
    /// The file, or Consul's directory; leave it out to check only variables or flags
    #[arg(value_name = "FILE", required_unless_present = "kind")]
    file: Option<PathBuf>,

    /// The server that the settings were written for [default: guessed from the file]
    #[arg(long, value_name = "KIND", value_parser = KINDS)]
    kind: Option<String>,

    /// Also check the variables of the environment, as a start does
    #[arg(long)]
    variables: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,

    /// Further flags of `redis-server`, or else of `quorate serve`
    #[arg(last = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

/// The result of a check.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) review: Review,
    pub(crate) warnings: Vec<String>,
}

/// `quorate config`
pub(crate) fn run(args: &ConfigArgs) -> Result<(), CliError> {
    let ConfigCommand::Check(args) = &args.command;
    let kind = match (&args.kind, &args.file) {
        (Some(kind), _) => kind.as_str(),
        (None, file) => guess(file.as_deref().unwrap_or(Path::new("")))?,
    };
    let mut report = Report::default();
    let error = check(kind, args, &mut report).err().map(|error| error.to_string());
    let findings = report.review.findings();
    let count = |verdict| findings.iter().filter(|it| it.verdict == verdict).count();
    let refused = count(Verdict::Refused);
    if args.json {
        print_json(json!({
            "kind": kind,
            "is_accepted": refused == 0 && error.is_none(),
            "settings": Vec::from_iter(findings.iter().map(as_json)),
            "warnings": report.warnings,
            "error": error,
        }))?;
    } else {
        print(&as_text(&report))?;
    }
    match error {
        Some(error) => Err(CliError::NotDone(error)),
        None if refused > 0 => Err(CliError::NotDone(format!(
            "a node would not start, because it refuses {}",
            counted(refused as u64, "setting")
        ))),
        None if args.json => Ok(()),
        None => print(&format!(
            "A node accepts these settings for {kind}: {} honoured, {} harmless.\n",
            count(Verdict::Honoured),
            count(Verdict::Harmless)
        )),
    }
}

/// Fills the report as far as it gets.
fn check(kind: &str, args: &CheckArgs, report: &mut Report) -> Result<(), CliError> {
    if kind == "consul" {
        let path = args.file.as_ref().filter(|_| args.flags.is_empty() && !args.variables);
        let path = path.ok_or_else(|| {
            CliError::misuse("for Consul, give a file or a directory, and no flags or variables")
        })?;
        return quorate_host::check_files(path, &mut report.review).map_err(CliError::Misuse);
    }
    let purpose = Purpose::Check { reads_variables: args.variables };
    // The name of the file must not pass for a flag.
    let file = args.file.as_ref().map(|it| match it.as_os_str().as_encoded_bytes() {
        [b'-', ..] => Path::new(".").join(it).into_os_string(),
        _ => it.clone().into_os_string(),
    });
    if kind == "redis" {
        let words = Vec::from_iter(file.into_iter().chain(args.flags.iter().cloned()));
        return redis_server::check(&words, purpose, report);
    }
    let mut line: Vec<OsString> = vec!["quorate".into(), "serve".into()];
    match file {
        _ if kind == PROPERTIES_KIND => line.extend(properties_flags(file)),
        Some(file) => line.extend(["--config-file".into(), file]),
        None => {}
    }
    line.extend_from_slice(&args.flags);
    let variables = if args.variables { flags::variables() } else { Vec::new() };
    let serve = flags::serve_args(&line, &variables, purpose)?;
    report.review = serve.settings.review.clone();
    let config = serve.config(serve.settings.clone())?;
    *report = Report { review: config.review, warnings: config.warnings };
    Ok(())
}

/// The kind of a file, by its name or else by its first setting.
fn guess(path: &Path) -> Result<&'static str, CliError> {
    let fault = |fault: String| CliError::ConfigFile { path: path.into(), fault };
    let unknown = |why: &str| fault(format!("{why}; name its kind with --kind"));
    match path.extension().and_then(|it| it.to_str()) {
        _ if path.is_dir() => return Ok("consul"),
        Some("hcl") => return Ok("consul"),
        Some("yaml" | "yml" | "toml" | "json") => return Ok("etcd"),
        Some("properties") => return Ok(PROPERTIES_KIND),
        _ => {}
    }
    // A pipe can be read only once.
    if !path.metadata().map_err(|error| fault(error.to_string()))?.is_file() {
        return Err(unknown("it is no regular file"));
    }
    let text = config_file::read(path).map_err(|why| unknown(&why))?;
    let line = text.lines().map(str::trim).find(|it| !it.is_empty() && !it.starts_with(['#', '!']));
    let line = line.ok_or_else(|| unknown("it has no setting"))?;
    let (name, rest) = line.split_at(line.find([' ', '\t', '=', ':']).unwrap_or(line.len()));
    let is_variable = name.contains('_') && name == name.to_uppercase() && rest.starts_with('=');
    Ok(match rest.trim_start().chars().next() {
        _ if is_variable || name == "export" => {
            return Err(fault(
                "it has variables; set them, and give --variables and --kind instead of the file"
                    .into(),
            ));
        }
        _ if name.contains('.') || name == "listeners" => PROPERTIES_KIND,
        None | Some(':' | '=') => "etcd",
        _ => "redis",
    })
}

/// The refused settings come last, where a reader sees them.
fn as_text(report: &Report) -> String {
    let mut text = String::new();
    for verdict in [Verdict::Honoured, Verdict::Harmless, Verdict::Refused] {
        for finding in report.review.findings().iter().filter(|it| it.verdict == verdict) {
            let _ = writeln!(text, "{:8}  {finding}", verdict.word());
        }
    }
    for warning in &report.warnings {
        let _ = writeln!(text, "warning   {warning}");
    }
    quoting::lines(&text)
}

fn as_json(finding: &Finding) -> Value {
    let (source, file, line) = match &finding.origin.place {
        Place::Line(file, line) => ("file", Some(file), Some(line)),
        Place::Variable => ("variable", None, None),
        Place::Flag => ("flag", None, None),
    };
    json!({
        "name": finding.origin.name,
        "source": source,
        "file": file,
        "line": line,
        "verdict": finding.verdict.word(),
        "reason": finding.reason,
    })
}
