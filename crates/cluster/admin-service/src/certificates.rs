//! Revokes certificates.
//!
//! Root stores the list, and each node passes it on to its ports. The command asks all members twice: before the change, whether
//! one of them shows such a certificate itself; and after it, to confirm that the connections of those certificates have ended.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_access::UsersBarrier;
use quorate_access::logins::NodeLogins;
use quorate_admin::audit::part;
use quorate_admin::command::{CommandCall, CommandError};
use quorate_admin::consent::check_change_of_users;
use quorate_admin::security::PortSecurity;
use quorate_admin::wire;
use quorate_duties::peers::PeerError;
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{LocalNode, calls};
use quorate_kv::auth::acl::{AccessChange, AccessCommand};
use quorate_kv::auth::certificates::{LEVEL, RevocationChange, RevokedCertificate, TEXT_BYTES_MAX};
use quorate_kv::auth::{AuthCommand, AuthQuery};
use quorate_kv::request::{Command, Query};
use quorate_root::error::Error;
use quorate_tls::CertificateId;

use crate::console::events::name;

/// The most certificates in one request.
const CERTIFICATES_MAX: usize = 256;
/// How long a member has for each of its two answers. Both together must be shorter than a command's default timeout.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const ISSUER_DIGITS: usize = 64;

calls! {
    /// Asks a member for the certificates that it shows.
    CheckCertificates = 325 {
        /// Whether the member first puts all committed revocations in force.
        #[prost(bool, required, tag = "325")]
        enforces: bool,
    } -> CertificatesChecked;
}

#[derive(prost::Message)]
struct CertificatesChecked {
    /// The node that answers. Earlier versions name none.
    #[prost(uint64, optional, tag = "325")]
    by: Option<u64>,
    /// The certificates that it shows to its clients and peers.
    #[prost(message, repeated, tag = "326")]
    shown: Vec<RevokedCertificate>,
}

enum MemberAnswer {
    Shows(Vec<CertificateId>),
    /// No process listens at its peer port.
    Down,
    Silent,
}

/// Answers the questions of the members that revoke a certificate, from now on.
pub fn serve(node: &LocalNode, security: PortSecurity, services: &mut CallTable) {
    let node = node.clone();
    services.add(move |CheckCertificates { enforces }| {
        let (node, security) = (node.clone(), security.clone());
        async move {
            let shown = check(&node, &security, enforces).await?.into_iter();
            let shown = shown.map(|CertificateId { serial, issuer }| RevokedCertificate {
                serial,
                issuer,
                ..Default::default()
            });
            Ok(CertificatesChecked { by: Some(node.me().0), shown: shown.collect() })
        }
    });
}

pub(crate) async fn revoke(
    call: &CommandCall<'_>,
    barrier: Option<&UsersBarrier>,
    request: wire::RevokeCertificatesRequest,
) -> Result<wire::RevokeCertificatesResponse, CommandError> {
    let (node, undoes) = (call.node, request.undo);
    let named = records(request.certificates, node.cluster_time().0)?;
    let (level, members) = (node.cluster(true).await?.level, node.members(false).await?.members);
    if level < LEVEL.0 {
        return Err(CommandError::Refused(format!(
            "nothing was changed: the cluster keeps revoked certificates from feature level {} on, and has level {level}. Upgrade all \
             members, and end a hold with `quorate upgrade finalize`. Until then, use --client-crl-file",
            LEVEL.0
        )));
    }
    let users = node.history(None).await?.auth;
    check_change_of_users(node, &users)?;
    let known = revoked(node).await?;
    let certificates = match undoes {
        true => to_undo(&named, known)?,
        false => {
            let is_new =
                |it: &RevokedCertificate| !known.iter().any(|known| id(known).covers(&id(it)));
            let new = Vec::from_iter(named.into_iter().filter(is_new));
            refuse_those_in_use(call, &members, &new).await?;
            new
        }
    };
    if !certificates.is_empty() {
        let change = Some(AccessChange::Revocations(RevocationChange { certificates, undoes }));
        let command = AccessCommand { host: String::new(), change };
        node.command(Command::Auth(AuthCommand::Access(Box::new(command)))).await?;
    }
    let mut response = wire::RevokeCertificatesResponse::default();
    for (member, answer) in members.iter().zip(ask_all(call, &members, true).await) {
        match answer {
            MemberAnswer::Shows(_) => {}
            MemberAnswer::Down => response.down.push(name(member)),
            MemberAnswer::Silent => response.unconfirmed.push(name(member)),
        }
    }
    // A firewall may refuse the connections to a member that runs. The barrier outlasts that member's lease on the users.
    if let Some(barrier) = barrier.filter(|_| response.unconfirmed.is_empty()) {
        barrier.pass().await?;
    }
    Ok(response)
}

pub(crate) async fn list(
    node: &LocalNode,
    _: wire::RevokedCertificatesRequest,
) -> Result<wire::RevokedCertificatesResponse, Error> {
    let certificates = revoked(node).await?.into_iter().map(|it| {
        let RevokedCertificate { serial, issuer, name, expires_ms, revoked_ms } = it;
        wire::RevokedCertificate { serial, issuer, name, expires_ms, revoked_ms }
    });
    Ok(wire::RevokedCertificatesResponse { certificates: certificates.collect() })
}

/// The subject of a request in the audit log.
pub(crate) fn subject(request: &wire::RevokeCertificatesRequest) -> String {
    let serials = request.certificates.iter().take(CERTIFICATES_MAX).map(|it| part(&it.serial));
    let action = if request.undo { "undo" } else { "revoke" };
    format!("{action} {}", Vec::from_iter(serials).join(" "))
}

/// All committed revocations.
async fn revoked(node: &LocalNode) -> Result<Vec<RevokedCertificate>, Error> {
    node.query(Query::Auth(AuthQuery::Root), false).await?;
    Ok(node.history(None).await?.auth.revoked_certificates().to_vec())
}

/// A member whose own certificate is revoked is cut off from its peers, and a majority of such members could not even undo that.
async fn refuse_those_in_use(
    call: &CommandCall<'_>,
    members: &[Member],
    certificates: &[RevokedCertificate],
) -> Result<(), CommandError> {
    if certificates.is_empty() {
        return Ok(());
    }
    for (member, answer) in members.iter().zip(ask_all(call, members, false).await) {
        let MemberAnswer::Shows(shown) = answer else { continue };
        if let Some(own) = shown.iter().find(|own| certificates.iter().any(|it| id(it).covers(own)))
        {
            return Err(CommandError::Refused(format!(
                "nothing was revoked: {} still uses the certificate {}. First give that member a new one from \
                 `quorate cert node NAME HOST --replace`, or remove the member",
                name(member),
                own.serial
            )));
        }
    }
    Ok(())
}

async fn ask_all(call: &CommandCall<'_>, members: &[Member], enforces: bool) -> Vec<MemberAnswer> {
    let node = &call.endpoints.node;
    let answers = members.iter().map(|member| async move {
        match node
            .timeout(ANSWER_WITHIN, node.call_member(member, &CheckCertificates { enforces }))
            .await
        {
            Some(Ok(reply)) if reply.by == Some(member.node.0) => {
                MemberAnswer::Shows(reply.shown.iter().map(id).collect())
            }
            Some(Err(PeerError::Unreachable(why))) if why.contains("Connection refused") => {
                MemberAnswer::Down
            }
            _ => MemberAnswer::Silent,
        }
    });
    join_all(answers).await
}

/// One member's part. Returns the certificates that it shows.
async fn check(
    node: &LocalNode,
    security: &PortSecurity,
    enforces: bool,
) -> Result<Vec<CertificateId>, Error> {
    if enforces {
        let logins = node.state::<NodeLogins>();
        node.timeout(ANSWER_WITHIN, logins.enforce_revocations(node))
            .await
            .ok_or(Error::TimedOut)??;
    }
    Ok(security.shown().await)
}

/// The revocations that a request names, in their stored form.
fn records(
    named: Vec<wire::RevokedCertificate>,
    now_ms: u64,
) -> Result<Vec<RevokedCertificate>, CommandError> {
    if !(1..=CERTIFICATES_MAX).contains(&named.len()) {
        return Err(CommandError::Invalid("name 1 to 256 certificates".into()));
    }
    let record = |wire::RevokedCertificate { serial, issuer, mut name, expires_ms, .. }| {
        let is_hash =
            issuer.len() == ISSUER_DIGITS && issuer.bytes().all(|it| it.is_ascii_hexdigit());
        let serial = CertificateId::of_serial(&serial)
            .filter(|it| it.serial.len() <= TEXT_BYTES_MAX)?
            .serial;
        while name.len() > TEXT_BYTES_MAX {
            name.pop();
        }
        let issuer = (issuer.is_empty() || is_hash).then(|| issuer.to_ascii_uppercase())?;
        Some(RevokedCertificate { serial, issuer, name, expires_ms, revoked_ms: now_ms })
    };
    let fault = "a serial number has 1 to 256 hexadecimal digits, and an issuer has none or 64";
    named
        .into_iter()
        .map(record)
        .collect::<Option<_>>()
        .ok_or_else(|| CommandError::Invalid(fault.into()))
}

/// The revocations that concern the named certificates. Each of those must have one.
fn to_undo(
    named: &[RevokedCertificate],
    mut known: Vec<RevokedCertificate>,
) -> Result<Vec<RevokedCertificate>, CommandError> {
    let overlap = |a: &RevokedCertificate, b: &RevokedCertificate| {
        id(a).covers(&id(b)) || id(b).covers(&id(a))
    };
    known.retain(|known| named.iter().any(|it| overlap(it, known)));
    match named.iter().find(|it| !known.iter().any(|known| overlap(it, known))) {
        None => Ok(known),
        Some(missing) => Err(CommandError::Missing(format!(
            "nothing was changed: the certificate {} is not revoked; see `quorate cert revoked`",
            missing.serial
        ))),
    }
}

fn id(certificate: &RevokedCertificate) -> CertificateId {
    CertificateId { serial: certificate.serial.clone(), issuer: certificate.issuer.clone() }
}
