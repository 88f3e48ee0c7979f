//! `quorate torture`: starts a cluster, puts it under load and faults, and checks what its clients saw.

mod curves;
mod long;
mod trend;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, value_parser};
use quorate_check::file::{Kind, Level};
use quorate_check::judge::Findings;
use quorate_quoting as quoting;
use quorate_terminal::units::{positive_time, time};
use quorate_terminal::{CommandError, Stop, positive_seconds, print, waiting_runtime};
use quorate_torture::TortureError;
use quorate_torture::run::{
    Api, ApiRecording, Fault, LongOptions, Options, Recording, System, Workload,
};

use crate::history::combined::{Combined, Part};
use crate::history::{self, Judged, SEARCH_SECONDS};

/// The exit code of a shell's command that Ctrl-C has ended.
const INTERRUPTED: u8 = 130;
/// How many shards etcd's keys get if `--faults` names a split or a move, and the run has no other shards.
const SHARDS_FOR_FAULTS: usize = 2;

/// Start a cluster on this machine, put it under load and faults, and check what its clients saw
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate torture
  quorate torture --workload bank --api redis --seconds 300
  quorate torture --system valkey --workload queue --faults partition
  quorate torture --long 7d

It touches only the processes and the folder that it has made. The histories, the logs and a report stay there.

Exit codes: 0 valid, 1 invalid, 2 the test could not run, 3 undecided.")]
pub struct TortureArgs {
    /// What clients do: register, list-append, bank, watch, lock or queue [default: register; queue with Kafka's API]
    #[arg(long, short)]
    workload: Option<Workload>,

    /// What is tested: quorate, etcd, valkey or kafka
    #[arg(long, default_value = "quorate")]
    system: System,

    /// Its server: a binary, or for Kafka its folder or that of its jars [default: this binary, etcd or valkey-server]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,

    /// The APIs to test at the same time: etcd, redis, kafka and consul [default: all that have the workload]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    api: Vec<Api>,

    /// Some of kill, pause, restart, partition, delay, clock, wipe, split, move and member; or none [default: all that
    /// the system can have]
    #[arg(long, value_name = "LIST", value_parser = faults)]
    faults: Option<Faults>,

    /// How long clients work
    #[arg(long, default_value_t = 60.0, value_parser = positive_seconds)]
    seconds: f64,

    /// Run for this time, such as 2h or 7d, with an archive, a standby and delays between the nodes; memory, threads, files,
    /// disk and latency must level off
    #[arg(long, value_name = "TIME", value_parser = positive_time, conflicts_with_all = ["seconds", "workload", "system"])]
    long: Option<Duration>,

    /// With --long, the time from one fault to the next, from 4s to 1h
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = epoch, requires = "long")]
    epoch: Duration,

    /// With --long, give each node its own network namespace; it needs unshare, nsenter and ip
    #[arg(long, requires = "long")]
    namespaces: bool,

    /// The size of the cluster
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..=9))]
    nodes: u8,

    /// How many shards the etcd keys and the Redis keys begin with [default: 0 for etcd and 4 for Redis, as in `quorate up`]
    #[arg(long, value_parser = value_parser!(u8).range(..=64))]
    shards: Option<u8>,

    /// How many clients work on each API
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u8).range(1..=100))]
    clients: u8,

    /// How many requests all clients make in a second together, at most
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,

    /// Chooses the requests and the faults; their timing differs from run to run [default: a new one]
    #[arg(long)]
    seed: Option<u64>,

    /// A folder to make for the results [default: torture-1, or the next that is free]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,

    /// Run Quorate with this deliberate bug; it needs a build with the feature `mutants`
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
}

#[derive(Clone, Debug)]
struct Faults(Vec<Fault>);

/// Runs `quorate torture`.
pub fn run(args: TortureArgs) -> Result<ExitCode, CommandError> {
    let options = args.options()?;
    if args.namespaces {
        quorate_torture::run::enter_namespace().map_err(|error| {
            CommandError::Misuse(format!(
                "{error}\nWithout --namespaces, the nodes run on loopback."
            ))
        })?;
    }
    let command = args.command(&options);
    let folder = make_folder(args.out.as_deref())?;
    print(&format!("{command}\n"))?;
    for fault in
        Fault::ALL.iter().filter(|_| args.faults.is_none() && options.system == System::Quorate)
    {
        options
            .obstacle(*fault)
            .map_or(Ok(()), |why| print(&format!("without the fault {fault}, which {why}\n")))?;
    }
    if options.long.is_some() {
        return long::run(&options, &command, &folder);
    }
    let runtime = waiting_runtime()?;
    let mut stop = runtime.block_on(async { Stop::listen() })?;
    let ended = runtime.block_on(async {
        tokio::select! {
            ended = quorate_torture::run::run(&options, &folder, &tell) => Some(ended),
            _ = stop.asked() => None,
        }
    });
    // The signal handlers stay installed, and the check may take minutes. Nothing is left to clean up.
    std::thread::spawn(move || {
        runtime.block_on(stop.asked());
        std::process::exit(INTERRUPTED.into())
    });
    let place = quoting::path(&folder);
    let Some(ended) = ended else {
        tell(&format!(
            "interrupted: the nodes are stopped and their data is removed; the logs and any history are in {place}"
        ));
        return Ok(ExitCode::from(INTERRUPTED));
    };
    let recording = ended
        .map_err(|error| CommandError::Misuse(format!("{error}\nThe logs are in {place}.")))?;
    let (combined, report) = (judge(&options, &command, &recording)?, folder.join("report.html"));
    combined.write_page(&report)?;
    tell(&format!("\n{}report: {}", combined.text(), quoting::path(&report)));
    Ok(combined.exit_code())
}

/// Prints a line. A closed output ends no run: the verdict is in the exit code and the report too.
fn tell(line: &str) {
    drop(print(&format!("{line}\n")));
}

/// Checks the history of each API.
fn judge(
    options: &Options,
    command: &str,
    recording: &Recording,
) -> Result<Combined, CommandError> {
    let consistency = Level::default();
    let mut parts = Vec::new();
    for ApiRecording { api, history: file, outage, trouble } in &recording.apis {
        let mut checked =
            history::check(file, Some(kind(options, *api)), consistency, SEARCH_SECONDS)?;
        trouble
            .iter()
            .chain(&recording.trouble)
            .for_each(|trouble| note(trouble, &mut checked.findings));
        let judged =
            Judged { title: format!("{api} API"), command: command.into(), consistency, checked };
        parts.push(Part { judged, outage: *outage });
    }
    Ok(Combined::new(title(options, recording.version.as_deref()), parts))
}

fn title(options: &Options, version: Option<&str>) -> String {
    let version = match version {
        Some(version) => quoting::printable(version),
        None => format!("{} (unknown version)", options.system),
    };
    format!("{version}, in a cluster of {}", options.nodes)
}

impl TortureArgs {
    fn options(&self) -> Result<Options, CommandError> {
        if self.shards.is_some() && self.system != System::Quorate {
            return Err(CommandError::Misuse("--shards is only for Quorate".into()));
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let program = self.program().map_err(CommandError::Misuse)?;
        let mut options = Options {
            system: self.system,
            is_same_version: std::env::current_exe().is_ok_and(|own| own == program),
            program,
            apis: self.apis(),
            workload: self.workload,
            faults: Vec::new(),
            nodes: self.nodes.into(),
            shards: self.shards.map(usize::from),
            clients: self.clients.into(),
            rate: self.rate,
            duration: self.long.unwrap_or(Duration::from_secs_f64(self.seconds)),
            seed: self.seed.unwrap_or(now.as_micros() as u64 % 1_000_000),
            mutant: self.mutant.clone(),
            long: self
                .long
                .map(|_| LongOptions { epoch: self.epoch, has_namespaces: self.namespaces }),
        };
        // libfaketime hangs some programs, so others get it only on request.
        let is_default = |fault: &Fault| {
            options.obstacle(*fault).is_none()
                && (*fault != Fault::Clock || self.system == System::Quorate)
        };
        options.faults = match &self.faults {
            Some(Faults(named)) => named.clone(),
            None => Fault::ALL.iter().copied().filter(is_default).collect(),
        };
        let lacks_shards = |fault: &Fault| {
            matches!(fault, Fault::Split | Fault::Move) && options.obstacle(*fault).is_some()
        };
        if options.faults.iter().any(lacks_shards) {
            options.shards = options.shards.or(Some(SHARDS_FOR_FAULTS));
        }
        options.check().map_err(CommandError::Misuse)?;
        Ok(options)
    }

    /// The APIs to test, each once. There is at least one: Quorate's etcd API has every workload.
    fn apis(&self) -> Vec<Api> {
        let is_tested = |api: &Api| match self.system {
            _ if !self.api.is_empty() => self.api.contains(api),
            System::Quorate => self.workload.is_none_or(|it| api.obstacle(it).is_none()),
            other => other.apis().contains(api),
        };
        Api::ALL.iter().copied().filter(is_tested).collect()
    }

    /// An absolute path, since the nodes run in their own folders.
    fn program(&self) -> Result<PathBuf, String> {
        let named = match (&self.program, self.system) {
            (Some(program), _) => program.clone(),
            (None, System::Quorate) => {
                return std::env::current_exe().map_err(|error| error.to_string());
            }
            (None, System::Etcd) => "etcd".into(),
            (None, System::Valkey) => "valkey-server".into(),
            (None, System::Kafka) => return Err("name the folder of Kafka with --program".into()),
        };
        let path = std::env::var_os("PATH")
            .filter(|_| named.components().count() == 1)
            .unwrap_or_default();
        let mut candidates = Vec::from_iter(self.program.clone());
        candidates.extend(
            std::env::split_paths(&path).filter(|it| it.is_absolute()).map(|it| it.join(&named)),
        );
        let has_kafka = |folder: &PathBuf| {
            let mut files = std::fs::read_dir(folder).into_iter().flatten().flatten();
            files.any(|file| file.file_name().to_string_lossy().starts_with("kafka-clients"))
        };
        let (found, what) = match self.system {
            System::Kafka => {
                ([named.join("libs"), named.clone()].into_iter().find(has_kafka), "Kafka's jars in")
            }
            _ => (candidates.into_iter().find(|file| file.is_file()), "the program"),
        };
        let found = found.and_then(|it| std::path::absolute(it).ok());
        found.ok_or_else(|| {
            format!(
                "cannot find {what} {}; give the right path with --program",
                quoting::path(&named)
            )
        })
    }

    /// The command that repeats this run.
    fn command(&self, options: &Options) -> String {
        let Options { system, apis, workload, nodes, shards, clients, rate, seed, .. } = options;
        let word = |text: &str| quoting::shell_word(text);
        let target = match system {
            System::Quorate => {
                format!("--api {}", Vec::from_iter(apis.iter().map(ToString::to_string)).join(","))
            }
            _ => format!("--system {system}"),
        };
        let shards = shards.iter().map(|count| format!(" --shards {count}"));
        let workload = workload.iter().map(|name| format!(" --workload {name}"));
        let program =
            self.program.iter().map(|it| format!(" --program {}", word(&it.to_string_lossy())));
        let mutant = self.mutant.iter().map(|name| format!(" --mutant {}", word(name)));
        let faults = Vec::from_iter(options.faults.iter().map(ToString::to_string)).join(",");
        let length = match self.long {
            Some(long) => format!(
                "--long {}s --epoch {}s{}",
                long.as_secs_f64(),
                self.epoch.as_secs_f64(),
                if self.namespaces { " --namespaces" } else { "" }
            ),
            None => format!("--seconds {}", self.seconds),
        };
        format!(
            "quorate torture {target}{} --faults {} --nodes {nodes} --clients {clients} --rate {rate} \
             {length} --seed {seed}",
            String::from_iter(shards.chain(program).chain(mutant).chain(workload)),
            if faults.is_empty() { "none" } else { &faults },
        )
    }
}

/// A node that ends by itself has a bug. A cluster that does not recover in time may only be slow.
fn note(trouble: &TortureError, findings: &mut Findings) {
    match trouble {
        TortureError::Ended { .. } | TortureError::UncleanEnd { .. } => {
            findings.wrong("crashed", trouble.to_string());
        }
        _ => findings.undecided = Some(format!("the run has ended early: {trouble}")),
    }
}

fn kind(options: &Options, api: Api) -> Kind {
    match options.workload_of(api) {
        Workload::Register => Kind::Register,
        Workload::ListAppend => Kind::ListAppend,
        Workload::Bank => Kind::Bank,
        Workload::Watch => Kind::Watch,
        Workload::Lock => Kind::Lock,
        Workload::Queue if api == Api::Kafka => Kind::Log,
        Workload::Queue => Kind::Queue,
    }
}

/// Makes a folder that did not exist, so that nothing in it is anybody else's.
fn make_folder(named: Option<&Path>) -> Result<PathBuf, CommandError> {
    let mut number = 1;
    loop {
        let folder = named.map_or_else(|| format!("torture-{number}").into(), Path::to_owned);
        let why = match std::fs::create_dir(&folder) {
            Ok(()) => return Ok(folder),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => error.to_string(),
            Err(_) if named.is_some() => "it exists; name a new one".into(),
            Err(_) => {
                number += 1;
                continue;
            }
        };
        return Err(CommandError::Misuse(format!(
            "cannot make the folder {}: {why}",
            quoting::path(&folder)
        )));
    }
}

fn epoch(text: &str) -> Result<Duration, String> {
    let epoch = time(text)?;
    let is_in_range = (Duration::from_secs(4)..=Duration::from_secs(3_600)).contains(&epoch);
    is_in_range.then_some(epoch).ok_or_else(|| "write a time from 4s to 1h".into())
}

fn faults(list: &str) -> Result<Faults, String> {
    let names = list.split(',').filter(|_| list != "none");
    let faults = names.map(|name| {
        name.parse().map_err(|advice| format!("`{name}` is no fault; {advice}, or none"))
    });
    faults.collect::<Result<_, _>>().map(Faults)
}
