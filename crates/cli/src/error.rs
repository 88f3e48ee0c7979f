//! Why a command failed, as a message for its user.

use std::path::PathBuf;

use quorate_bench::BenchError;
use quorate_client::{ClientError, RecipeError};
use quorate_server::rebuild::RebuildError;
use quorate_server::restore::RestoreError;
use quorate_server::{ConfigError, ServerError};
use quorate_terminal::CommandError;
use thiserror::Error;

use crate::quoting;

/// Why a command was not done.
#[derive(Debug, Error)]
pub(crate) enum CliError {
    /// It was asked for in a way that cannot be carried out.
    #[error("{0}")]
    Misuse(String),
    /// A node was configured wrongly.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The file given by `--config` cannot be used.
    #[error("{}: {fault}", quoting::path(path))]
    ConfigFile {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what to do.
        fault: String,
    },
    /// A node stopped, or did not start.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A backup was not restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// A node was not recovered.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// A node did not do what it was asked.
    #[error("{error}{hint}", error = .0, hint = hint(.0))]
    Client(#[from] ClientError),
    /// A node did not do what it was asked, and the cause is known.
    #[error("{cause}")]
    Explained {
        /// What is wrong, and what to do.
        cause: String,
        /// The error of the client.
        error: ClientError,
    },
    /// What was asked for is not possible as things are.
    #[error("{0}")]
    NotDone(String),
    /// The local cluster cannot start or go on.
    #[error("{0}")]
    Up(String),
    /// A file or directory cannot be used.
    #[error("cannot {action} {}: {error}", quoting::path(path))]
    File {
        /// In the infinitive.
        action: &'static str,
        /// Which.
        path: PathBuf,
        /// Why not.
        error: std::io::Error,
    },
    /// A benchmark that could not be measured.
    #[error("bench: {0}")]
    Bench(String),
    /// The system gave no threads or no event queue.
    #[error("cannot start the runtime: {0}")]
    Runtime(std::io::Error),
    /// The standard input cannot be read.
    #[error("cannot read the standard input: {0}")]
    Input(std::io::Error),
    /// The standard output cannot be written.
    #[error("cannot write the standard output: {0}")]
    Output(std::io::Error),
}

fn hint(error: &ClientError) -> &'static str {
    let (ClientError::Unreachable { .. } | ClientError::AllFailed(_)) = error else { return "" };
    let said = error.to_string();
    if said.contains("certificate") || said.contains("TLS") {
        return "\nCheck --cacert, --cert and --key.";
    }
    "\nIs the cluster running, and are these its client ports? `quorate up` starts one here; \
     --endpoints names another."
}

impl From<CommandError> for CliError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Misuse(why) => CliError::Misuse(why),
            CommandError::NotDone(why) => CliError::NotDone(why),
            CommandError::Runtime(error) => CliError::Runtime(error),
            CommandError::Output(error) => CliError::Output(error),
        }
    }
}

impl From<BenchError> for CliError {
    fn from(error: BenchError) -> Self {
        match error {
            BenchError::Failed(why) => CliError::Bench(why),
            BenchError::Client(error) => error.into(),
            BenchError::System(error) => error.into(),
        }
    }
}

impl From<RecipeError> for CliError {
    fn from(error: RecipeError) -> Self {
        match error {
            RecipeError::Client(error) => error.into(),
            RecipeError::BadCount(_) => CliError::Misuse(error.to_string()),
            _ => CliError::NotDone(error.to_string()),
        }
    }
}

impl CliError {
    /// What the process ends with: 1 not done, 2 asked for wrongly.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            CliError::Misuse(_)
            | CliError::Config(_)
            | CliError::ConfigFile { .. }
            | CliError::Restore(RestoreError::Config(_))
            | CliError::Explained {
                error: ClientError::BadEndpoint { .. } | ClientError::NoEndpoints,
                ..
            }
            | CliError::Client(ClientError::BadEndpoint { .. } | ClientError::NoEndpoints) => 2,
            _ => 1,
        }
    }
}
