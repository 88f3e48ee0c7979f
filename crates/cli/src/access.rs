//! `quorate access`: all users, roles and grants as one file.

mod file;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_client::proto::etcdserverpb::AuthUserChangePasswordRequest;
use quorate_client::proto::shards::{
    AccessDifference, ApplyAccessRequest, ApplyAccessResponse, ExportAccessRequest, Grant,
};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::{self, printable};
use crate::user::grants::as_json;
use crate::{complain, password, print};
use file::AccessFile;

/// Keep all users, roles and grants in a file
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  quorate access export > access.toml\n  quorate access apply access.toml --dry-run"
)]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    command: AccessCommand,
}

#[derive(Debug, Subcommand)]
enum AccessCommand {
    /// Show how the cluster differs from a file, and then make it equal in one step
    #[command(after_help = "Users, roles and grants that the file lacks are removed.\n\n\
Examples:\n  quorate access apply access.toml --dry-run\n  quorate access apply access.toml")]
    Apply(ApplyArgs),
    /// Print all users, roles and grants as such a file, without passwords
    #[command(after_help = "Example:\n  quorate access export > access.toml")]
    Export(CallArgs),
}

#[derive(Debug, Args)]
struct ApplyArgs {
    /// The file, in TOML
    file: PathBuf,

    /// Only show the difference
    #[arg(long)]
    dry_run: bool,

    /// Confirm that users and roles may be deleted
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    flags: CallArgs,
}

/// `quorate access`
pub(crate) fn run(args: AccessArgs) -> Result<(), CliError> {
    match args.command {
        AccessCommand::Apply(args) => apply(&args),
        AccessCommand::Export(flags) => export(&flags),
    }
}

fn apply(args: &ApplyArgs) -> Result<(), CliError> {
    let ApplyArgs { file: path, dry_run, yes, flags } = args;
    let is_json = flags.output.is_json()?;
    let text = std::fs::read_to_string(path).map_err(|error| CliError::File {
        action: "read",
        path: path.clone(),
        error,
    })?;
    let file = AccessFile::parse(&text).map_err(|fault| wrong_file(args, &fault))?;
    let send = |digest| {
        let request = ApplyAccessRequest { holders: file.holders.clone(), digest };
        flags.endpoints.call(async |client| {
            let answer = client.apply_access(request).await?;
            if digest != 0 {
                crate::user::grants::report_idle_acls(client).await;
            }
            Ok(answer)
        })
    };
    let mut plan = send(0)?;
    let passwords = first_passwords(args, &file, &mut plan)?;
    let changes = plan.differences.iter().filter(|it| it.action != "keep").count();
    let deletes = plan.differences.iter().any(|it| it.action == "remove" && it.grant.is_none());
    let applies = !dry_run && (*yes || !deletes);
    if !is_json {
        print(&String::from_iter(plan.differences.iter().map(|it| in_words(it) + "\n")))?;
    }
    plan.notes.iter().for_each(|note| complain(&format!("note: {note}")));
    if applies {
        send(plan.digest)?;
        for request in passwords {
            flags.endpoints.call(async |client| client.user_change_password(request).await)?;
        }
    }
    let differences = Value::from_iter(plan.differences.iter().map(difference_as_json));
    let fields = json!({ "differences": differences, "changes": changes, "applied": applies });
    let count = if changes == 1 { "1 change".into() } else { format!("{changes} changes") };
    flags.output.show(None, fields, || match (changes, applies) {
        (0, _) => "Nothing to change\n".into(),
        (_, true) => format!("{count} applied\n"),
        (_, false) => format!("{count}, not applied\n"),
    })?;
    if applies || *dry_run {
        Ok(())
    } else {
        Err(CliError::misuse(
            "the file lacks users or roles of the cluster; add --yes to delete them",
        ))
    }
}

/// Reads the passwords of the users that have none yet, and adds them to the differences.
fn first_passwords(
    args: &ApplyArgs,
    file: &AccessFile,
    plan: &mut ApplyAccessResponse,
) -> Result<Vec<AuthUserChangePasswordRequest>, CliError> {
    let mut requests = Vec::new();
    for (name, source, path) in &file.password_files {
        if plan.users_without_password.binary_search(name).is_err() {
            continue;
        }
        let grant = Some(Grant { kind: "password".into(), ..Grant::default() });
        plan.differences.push(AccessDifference {
            action: "add".into(),
            is_role: false,
            name: name.clone(),
            grant,
        });
        // A dry run needs no access to secrets.
        if !args.dry_run {
            let path = args.file.parent().unwrap_or(&args.file).join(path);
            let password = password::from_file(&path.to_string_lossy())
                .map_err(|why| wrong_file(args, &format!("{source}: {why}")))?;
            requests.push(AuthUserChangePasswordRequest { name: name.clone(), password });
        }
    }
    Ok(requests)
}

fn export(flags: &CallArgs) -> Result<(), CliError> {
    let all =
        flags.endpoints.call(async |client| client.export_access(ExportAccessRequest {}).await)?;
    let holders = |is_role: bool| {
        let chosen = all.holders.iter().filter(|it| it.is_role == is_role);
        Value::from_iter(chosen.map(|it| json!({ "name": it.name, "grants": as_json(&it.grants) })))
    };
    let kept = Value::from_iter(all.kept.iter().map(difference_as_json));
    flags.output.show(
        None,
        json!({ "roles": holders(true), "users": holders(false), "kept": kept }),
        || {
            let mut text = file::write(&all.holders);
            if !all.kept.is_empty() {
                text +=
                    "\n# A file cannot name these rights, so `quorate access apply` keeps them:\n";
                text.extend(all.kept.iter().map(|it| format!("# {}\n", in_words(it))));
            }
            text
        },
    )
}

fn wrong_file(args: &ApplyArgs, fault: &str) -> CliError {
    CliError::Misuse(format!("{}: {fault}", quoting::path(&args.file)))
}

fn in_words(AccessDifference { action, is_role, name, grant }: &AccessDifference) -> String {
    let sign = match action.as_str() {
        "add" => '+',
        "remove" => '-',
        _ => '=',
    };
    let mut line = format!("{sign} {} {name}", if *is_role { "role" } else { "user" });
    if let Some(Grant { kind, name, rights, source }) = grant {
        line += format!(": {kind} {name}").trim_end();
        let details =
            Vec::from_iter([rights.as_str(), source].into_iter().filter(|it| !it.is_empty()));
        if !details.is_empty() {
            line += &format!(" ({})", details.join("; "));
        }
    }
    printable(&line)
}

fn difference_as_json(
    AccessDifference { action, is_role, name, grant }: &AccessDifference,
) -> Value {
    let holder = if *is_role { "role" } else { "user" };
    json!({ "action": action, holder: name, "grant": as_json(grant.as_slice())[0] })
}
