//! `quorate torture`: starts a cluster, puts it under load and faults, and checks what its clients saw.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, value_parser};
use quorate_check::file::{Checked, Kind};
use quorate_check::judge::Consistency;
use quorate_quoting as quoting;
use quorate_terminal::{CommandError, Stop, positive_seconds, print, waiting_runtime};
use quorate_torture::TortureError;
use quorate_torture::run::{Api, Fault, HISTORY_FILE, Options, System, Workload};

use crate::history::{self, Judged, SEARCH_SECONDS};

/// The exit code of a shell's command that Ctrl-C has ended.
const INTERRUPTED: u8 = 130;

/// Start a cluster on this machine, put it under load and faults, and check what its clients saw
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate torture
  quorate torture --workload bank --api redis --seconds 300
  quorate torture --system valkey --workload queue --faults partition

It touches only the processes and the folder that it has made. The history, the logs and a report stay there.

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

    /// How clients speak to Quorate: etcd, redis or kafka [default: etcd]
    #[arg(long)]
    api: Option<Api>,

    /// Some of kill, pause, restart, partition, delay, clock, wipe, split, move and member; or none [default: all that
    /// the system can have]
    #[arg(long, value_name = "LIST", value_parser = faults)]
    faults: Option<Faults>,

    /// How long clients work
    #[arg(long, default_value_t = 60.0, value_parser = positive_seconds)]
    seconds: f64,

    /// The size of the cluster
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..=9))]
    nodes: u8,

    /// With how many shards Quorate begins; 0 keeps etcd's keys in one group, as `serve` does by default [default: 2]
    #[arg(long, value_parser = value_parser!(u8).range(..=64))]
    shards: Option<u8>,

    /// How many clients work at a time
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u8).range(1..=100))]
    clients: u8,

    /// How many requests they make in a second together, at most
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
    // A closed output ends no run: the verdict is in the exit code and the report too.
    let tell = |line: &str| drop(print(&format!("{line}\n")));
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
    let trouble = ended
        .map_err(|error| CommandError::Misuse(format!("{error}\nThe logs are in {place}.")))?;
    let consistency = Consistency::StrictSerializable;
    let mut checked = history::check(
        &folder.join(HISTORY_FILE),
        Some(kind(&options)),
        consistency,
        SEARCH_SECONDS,
    )?;
    trouble.into_iter().for_each(|trouble| note(&trouble, &mut checked));
    let Options { workload, nodes, system, api, .. } = options;
    let title = format!("{workload} on {system}, through the {api} API, in a cluster of {nodes}");
    let (judged, report) =
        (Judged { title, command, consistency, checked }, folder.join("report.html"));
    judged.write_page(&report)?;
    tell(&format!("\n{}report: {}", judged.text(), quoting::path(&report)));
    Ok(judged.exit_code())
}

impl TortureArgs {
    fn options(&self) -> Result<Options, CommandError> {
        if self.shards.is_some() && self.system != System::Quorate {
            return Err(CommandError::Misuse("--shards is only for Quorate".into()));
        }
        let api = self.api.unwrap_or(self.system.api());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut options = Options {
            system: self.system,
            program: self.program().map_err(CommandError::Misuse)?,
            api,
            workload: self.workload.unwrap_or(if api == Api::Kafka {
                Workload::Queue
            } else {
                Workload::Register
            }),
            faults: Vec::new(),
            nodes: self.nodes.into(),
            shards: self.shards.unwrap_or(2).into(),
            clients: self.clients.into(),
            rate: self.rate,
            duration: Duration::from_secs_f64(self.seconds),
            seed: self.seed.unwrap_or(now.as_micros() as u64 % 1_000_000),
            mutant: self.mutant.clone(),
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
        options.check().map_err(CommandError::Misuse)?;
        Ok(options)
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
            System::Kafka => (
                [named.join("libs"), named.clone()].into_iter().find(has_kafka),
                "folder with Kafka's jars",
            ),
            _ => (candidates.into_iter().find(|file| file.is_file()), "program"),
        };
        let found = found.and_then(|it| std::path::absolute(it).ok());
        found.ok_or_else(|| {
            format!("{} is no {what}; name one with --program", quoting::path(&named))
        })
    }

    /// The command that repeats this run.
    fn command(&self, options: &Options) -> String {
        let Options { system, api, workload, nodes, shards, clients, rate, seed, .. } = options;
        let word = |text: &str| quoting::shell_word(text);
        let target = match system {
            System::Quorate => format!("--api {api} --shards {shards}"),
            _ => format!("--system {system}"),
        };
        let program =
            self.program.iter().map(|it| format!(" --program {}", word(&it.to_string_lossy())));
        let mutant = self.mutant.iter().map(|name| format!(" --mutant {}", word(name)));
        let faults = Vec::from_iter(options.faults.iter().map(ToString::to_string)).join(",");
        format!(
            "quorate torture {target}{} --workload {workload} --faults {} --nodes {nodes} --clients {clients} --rate {rate} \
             --seconds {} --seed {seed}",
            String::from_iter(program.chain(mutant)),
            if faults.is_empty() { "none" } else { &faults },
            self.seconds
        )
    }
}

/// A node that ends by itself has a bug. A cluster that does not recover in time may only be slow.
fn note(trouble: &TortureError, checked: &mut Checked) {
    match trouble {
        TortureError::Ended { .. } | TortureError::UncleanEnd { .. } => {
            checked.findings.wrong("crashed", trouble.to_string());
        }
        _ => checked.findings.undecided = Some(format!("the run has ended early: {trouble}")),
    }
}

fn kind(options: &Options) -> Kind {
    match options.workload {
        Workload::Register => Kind::Register,
        Workload::ListAppend => Kind::ListAppend,
        Workload::Bank => Kind::Bank,
        Workload::Watch => Kind::Watch,
        Workload::Lock => Kind::Lock,
        Workload::Queue if options.api == Api::Kafka => Kind::Log,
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

fn faults(list: &str) -> Result<Faults, String> {
    let names = list.split(',').filter(|_| list != "none");
    let faults = names.map(|name| {
        name.parse().map_err(|advice| format!("`{name}` is no fault; {advice}, or none"))
    });
    faults.collect::<Result<_, _>>().map(Faults)
}
