//! `quorate auth`: switches authentication on and off, and replaces the key that signs tokens.

use clap::{Args, Subcommand};
use quorate_client::proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
    AuthStatusRequest, AuthUserGrantRoleRequest,
};
use quorate_client::{Client, ClientError};
use serde_json::json;

use crate::error::CliError;
use crate::output::CallArgs;

/// Switch authentication on and off
#[derive(Debug, Args)]
#[command(
    after_help = "With authentication, every request needs a user, whose roles say what they may do. \
It needs a user root first.\n\nExamples:\n  quorate user add root\n  quorate auth enable\n  quorate get greeting --user root"
)]
pub(crate) struct AuthArgs {
    #[command(subcommand)]
    command: AuthCommand,
}

#[derive(Debug, Subcommand)]
enum AuthCommand {
    /// Require a user for each request; root gets the role root
    #[command(after_help = "Examples:\n  quorate user add root\n  quorate auth enable")]
    Enable(CallArgs),
    /// Allow all requests without a user
    #[command(after_help = "Example:\n  quorate auth disable --user root")]
    Disable(CallArgs),
    /// Show whether authentication is on
    #[command(after_help = "Example:\n  quorate auth status")]
    Status(CallArgs),
    /// Replace the key that signs tokens; all clients log in again
    #[command(after_help = "Example:\n  quorate auth rotate-key --user root")]
    RotateKey(CallArgs),
}

/// `quorate auth`
pub(crate) fn run(args: AuthArgs) -> Result<(), CliError> {
    match args.command {
        AuthCommand::Enable(flags) => {
            let answer = flags.endpoints.call(enable)?;
            flags.done(answer.header, || "Authentication Enabled".into())
        }
        AuthCommand::Disable(flags) => {
            let request = AuthDisableRequest {};
            let answer = flags.endpoints.call(async |client| client.auth_disable(request).await)?;
            flags.done(answer.header, || "Authentication Disabled".into())
        }
        AuthCommand::RotateKey(flags) => {
            flags.endpoints.call(async |client| client.rotate_token_key().await)?;
            flags.output.show(None, json!({ "rotated": true }), || {
                "The key for tokens is replaced. All clients must log in again.\n".into()
            })
        }
        AuthCommand::Status(flags) => {
            let request = AuthStatusRequest {};
            let answer = flags.endpoints.call(async |client| client.auth_status(request).await)?;
            let (enabled, revision) = (answer.enabled, answer.auth_revision);
            let fields = json!({ "enabled": enabled, "authRevision": revision });
            flags.output.show(answer.header, fields, || {
                format!("Authentication Status: {enabled}\nAuthRevision: {revision}\n")
            })
        }
    }
}

/// Enables authentication. The server demands that the user root has the role root, so root gets it if necessary.
pub(crate) async fn enable(client: &Client) -> Result<AuthEnableResponse, ClientError> {
    const ROOT: &str = "root";
    match client.auth_enable(AuthEnableRequest {}).await {
        Err(error) if says(&error, "etcdserver: root user does not have root role") => {}
        outcome => return outcome,
    }
    match client.role_add(AuthRoleAddRequest { name: ROOT.into() }).await {
        Err(error) if !says(&error, "etcdserver: role name already exists") => return Err(error),
        _ => {}
    }
    let grant = AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
    client.user_grant_role(grant).await?;
    client.auth_enable(AuthEnableRequest {}).await
}

pub(crate) fn says(error: &ClientError, words: &str) -> bool {
    matches!(error, ClientError::Refused { message, .. } if message == words)
}
