//! `quorate cert list`, `revoke` and `revoked`.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use clap::{ArgGroup, Args};
use quorate_client::proto::shards::{RevokeCertificatesRequest, RevokedCertificate};
use quorate_tls::{Certificate, CertificateId, Purpose};
use serde_json::{Value, json};

use super::directory::CertDirectory;
use crate::error::CliError;
use crate::output::{CallArgs, joined, print_json};
use crate::print;
use crate::quoting::{self, printable};
use crate::table::{self, Align};

/// How often the members are asked to confirm a revocation.
const ATTEMPTS_MAX: usize = 4;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("certificates").required(true).multiple(true)))]
pub(super) struct RevokeArgs {
    /// A certificate in PEM; of a chain, the first one
    #[arg(value_name = "FILE", group = "certificates")]
    files: Vec<PathBuf>,

    /// The serial number of a certificate, in hexadecimal; may be repeated
    #[arg(long, value_name = "NUMBER", group = "certificates", value_parser = parse_serial)]
    serial: Vec<CertificateId>,

    /// Accept the certificates again
    #[arg(long)]
    undo: bool,

    #[command(flatten)]
    flags: CallArgs,
}

/// `quorate cert list`
pub(super) fn list_issued(certs: &CertDirectory, is_json: bool) -> Result<(), CliError> {
    let (mut objects, mut rows) = (Vec::new(), Vec::new());
    for (certificate, file) in certs.issued()? {
        let usage = match certificate.purpose() {
            Purpose::Client => "client",
            Purpose::Peer => "peer",
            Purpose::Server | Purpose::Authority => "node",
        };
        let (described, file) = (describe(&certificate), file.map(|it| it.display().to_string()));
        objects.push(joined(fields(&described), json!({ "usage": usage, "file": file })));
        rows.push([cells(&described), vec![usage.into(), file.unwrap_or("-".into())]].concat());
    }
    if is_json { print_json(objects.into()) } else { print_table(&["usage", "file"], &rows) }
}

/// `quorate cert revoked`
pub(super) fn list_revoked(flags: &CallArgs) -> Result<(), CliError> {
    let all = flags.endpoints.call(async |client| client.revoked_certificates().await)?;
    if flags.output.is_json()? {
        let object =
            |it: &RevokedCertificate| joined(fields(it), json!({ "revoked": time(it.revoked_ms) }));
        return flags.output.print_json(all.iter().map(object).collect());
    }
    let row = |it: &RevokedCertificate| [cells(it), Vec::from_iter(time(it.revoked_ms))].concat();
    print_table(&["revoked"], &Vec::from_iter(all.iter().map(row)))
}

/// `quorate cert revoke`
pub(super) fn revoke(certs: &CertDirectory, args: RevokeArgs) -> Result<(), CliError> {
    let (RevokeArgs { undo, flags, .. }, certificates) = (&args, named(certs, &args)?);
    let request = RevokeCertificatesRequest { certificates, undo: *undo };
    let answer = flags.endpoints.call(async |client| {
        let mut answer = client.revoke_certificates(request.clone()).await?;
        for _ in 1..ATTEMPTS_MAX {
            if !undo && !answer.unconfirmed.is_empty() {
                answer = client.revoke_certificates(request.clone()).await?;
            }
        }
        Ok(answer)
    })?;
    let down = answer.down.iter().map(|member| format!("{member} is down"));
    let silent = answer.unconfirmed.iter().map(|member| format!("{member} did not confirm it"));
    let lacking = Vec::from_iter(down.chain(silent));
    if !lacking.is_empty() {
        return Err(CliError::NotDone(format!(
            "the change is stored, and in force on the other members, but {}. Such a member goes by the old list until it has \
             caught up; see `quorate doctor`, and run this command again to check",
            printable(&lacking.join(", and "))
        )));
    }
    let objects = Value::from_iter(request.certificates.iter().map(fields));
    flags.output.show(None, json!({ "certificates": objects, "revoked": !undo }), || {
        let state = if *undo { "is accepted again" } else { "is revoked" };
        let line = |it: &RevokedCertificate| match it.name.as_str() {
            "" => format!("The serial number {} {state}, for all issuers.\n", it.serial),
            name => format!("The certificate {} of {} {state}.\n", it.serial, printable(name)),
        };
        request.certificates.iter().map(line).collect()
    })
}

/// The certificates that the arguments name. A serial number gets its issuer and its name from the directory, if that has them.
fn named(certs: &CertDirectory, args: &RevokeArgs) -> Result<Vec<RevokedCertificate>, CliError> {
    let mut known = args.files.iter().map(|it| read(it)).collect::<Result<Vec<_>, _>>()?;
    let issued =
        if args.serial.is_empty() || !certs.0.exists() { Vec::new() } else { certs.issued()? };
    let mut all = Vec::new();
    for id in &args.serial {
        match issued.iter().find(|(it, _)| id.covers(&it.id())) {
            Some((found, _)) => known.push(found.clone()),
            None => {
                all.push(RevokedCertificate { serial: id.serial.clone(), ..Default::default() })
            }
        }
    }
    all.extend(known.iter().map(describe));
    if args.undo {
        return Ok(all);
    }
    for certificate in &known {
        let fault = match certificate.purpose() {
            Purpose::Authority => {
                "is an authority; to end its trust, remove it from the nodes' --trusted-ca-file"
            }
            Purpose::Server => {
                "is a server's, which clients check without asking the cluster; to end its trust, replace the authority"
            }
            Purpose::Client | Purpose::Peer => continue,
        };
        return Err(refusal(&certificate.id(), fault));
    }
    // The operator keeps at least the way in that this command takes.
    let own =
        args.flags.endpoints.tls().cert.filter(|it| it.is_file()).and_then(|it| read(&it).ok());
    let is_named = |own: &CertificateId| {
        all.iter().any(|it| {
            CertificateId { serial: it.serial.clone(), issuer: it.issuer.clone() }.covers(own)
        })
    };
    match own.map(|it| it.id()).filter(is_named) {
        Some(own) => Err(refusal(
            &own,
            "is the one that this command connects with; make a new one with `quorate cert client NAME --replace`, and use that",
        )),
        None => Ok(all),
    }
}

fn read(path: &Path) -> Result<Certificate, CliError> {
    if !path.exists() {
        return Err(CliError::NotDone(format!(
            "{} is no file; for a lost certificate, give its number from `quorate cert list` with --serial",
            quoting::path(path)
        )));
    }
    Ok(Certificate::read_all(path).map_err(CliError::not_done)?.swap_remove(0))
}

fn refusal(id: &CertificateId, fault: &str) -> CliError {
    CliError::NotDone(format!("nothing was revoked: the certificate {} {fault}", id.serial))
}

fn describe(certificate: &Certificate) -> RevokedCertificate {
    let CertificateId { serial, issuer } = certificate.id();
    let name = certificate.uri().or_else(|| certificate.subject()).unwrap_or_default();
    let expiry = certificate.expiry().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    let expires_ms = expiry.unwrap_or_default().as_millis() as u64;
    RevokedCertificate { serial, issuer, name, expires_ms, revoked_ms: 0 }
}

fn fields(it: &RevokedCertificate) -> Value {
    json!({ "serial": it.serial, "issuer_hash": it.issuer, "name": it.name, "expires": time(it.expires_ms) })
}

fn cells(it: &RevokedCertificate) -> Vec<String> {
    let name = if it.name.is_empty() { "-" } else { &it.name };
    vec![it.serial.clone(), name.into(), time(it.expires_ms).unwrap_or("-".into())]
}

/// Prints rows that begin with [`cells`].
fn print_table(further_titles: &[&str], rows: &[Vec<String>]) -> Result<(), CliError> {
    let titles = ["serial", "name", "expires"].iter().chain(further_titles);
    print(&table::render(&Vec::from_iter(titles.map(|it| (*it, Align::Left))), rows))
}

/// A time in UTC; none for 0.
fn time(unix_ms: u64) -> Option<String> {
    let seconds = (unix_ms / 1000).cast_signed();
    Some(jiff::Timestamp::from_second(seconds).ok().filter(|_| unix_ms > 0)?.to_string())
}

fn parse_serial(text: &str) -> Result<CertificateId, &'static str> {
    CertificateId::of_serial(text.strip_prefix("serial=").unwrap_or(text)).ok_or(
        "write it in hexadecimal, as `quorate cert list` or `openssl x509 -noout -serial` does",
    )
}
