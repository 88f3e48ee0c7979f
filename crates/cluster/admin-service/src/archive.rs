//! The commands that set the archive and show its state.

mod flags;

use std::time::Duration;

use quorate_access::level::{await_level, demand_level};
use quorate_admin::archive::{HIDDEN_CAUSE, state};
use quorate_admin::audit::part;
use quorate_admin::command::CommandError;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::wire;
use quorate_archive::{
    ArchiveError, ArchiveOmissions, ArchiveSettings, DEFAULT_INTERVAL_MS, DEFAULT_RETENTION_MS,
    StoreError, Thinning, begin_switch, begin_timeline, check_archive, check_newest_point,
    check_settings, name_successor, release_fence, request_bases, set_archive, stop_archive,
};
use quorate_duties::LocalNode;
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_root::levels::{ARCHIVE, ARCHIVE_HASHES};

pub use flags::{ArchiveFlags, follow_flags};

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_admin::archive";
/// `quorate backup set` waits longer than this, and so learns that nothing has changed.
const STORE_ANSWERS_WITHIN: Duration = Duration::from_secs(20);
/// Users other than root share a check for so long, because each check costs requests to the store.
const CHECK_SHARED_FOR: Duration = Duration::from_secs(10);
const DEFAULT_THIN_TO_MS: u64 = 3_600_000;

pub(crate) async fn set(
    endpoints: &Endpoints,
    node: &NodeClient,
    leader: &NodeClient,
    request: wire::SetArchiveRequest,
) -> Result<wire::ArchiveResponse, CommandError> {
    if request.stop {
        stop_archive(node).await?;
        tracing::info!(target: LOG_TARGET, "archiving is stopped");
        return Ok(wire::ArchiveResponse::default());
    }
    if !request.switch_to.is_empty()
        || !request.own_name.is_empty()
        || request.release_fence.is_some()
    {
        return change_fence(endpoints, node, request).await;
    }
    if request.new_timeline {
        begin_timeline(node).await?;
        tracing::info!(target: LOG_TARGET, "the archive has a new timeline");
        return Ok(state(&endpoints.node, true).await?);
    }
    if request.rebase {
        request_bases(node).await?;
        tracing::info!(target: LOG_TARGET, "the archive gets new bases");
        return Ok(state(&endpoints.node, true).await?);
    }
    let users = node.history(None).await?.auth;
    if users.restricts_anonymous() {
        let why = "an authorizer guards the topics, so a client needs a login to set the archive; run `quorate auth enable`, \
                   or start the nodes with the archive's flags";
        return Err(CommandError::Denied(why.into()));
    }
    let present = node.cluster(true).await?.directory.catalog().archive.as_deref().cloned();
    let wanted = changed(present.unwrap_or_default(), request).map_err(CommandError::Invalid)?;
    check_store(node, &wanted).await?;
    if node.status().await?.level < ARCHIVE {
        leader.change_members(demand_level(node, ARCHIVE)).await?;
    }
    if !await_level(node, ARCHIVE).await? {
        let why = "the archive was not set: it needs all members to run, with feature level 19; see `quorate upgrade status`. \
                   The members keep asking for that level. Once it is reached, they cannot go back to an earlier version";
        return Err(CommandError::Refused(why.into()));
    }
    if wanted.is_pruned_externally && node.status().await?.level < ARCHIVE_HASHES {
        leader.change_members(demand_level(node, ARCHIVE_HASHES)).await?;
        // If the level stays lower, `set_archive` says so.
        await_level(node, ARCHIVE_HASHES).await?;
    }
    let url = wanted.url.clone();
    set_archive(node, wanted).await?;
    tracing::info!(target: LOG_TARGET, url, "the archive is set");
    Ok(state(&endpoints.node, true).await?)
}

async fn change_fence(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: wire::SetArchiveRequest,
) -> Result<wire::ArchiveResponse, CommandError> {
    if node.history(None).await?.auth.restricts_anonymous() {
        let why = "an authorizer guards the topics, so a client needs a login to stop or allow writes; run `quorate auth enable`";
        return Err(CommandError::Denied(why.into()));
    }
    match request.release_fence {
        None if request.switch_to.is_empty() => name_successor(node, &request.own_name).await?,
        None => {
            let followed = (request.followed_owner, request.followed_timeline);
            begin_switch(node, (&request.switch_to, &request.own_name), followed).await?;
        }
        Some(fence) => release_fence(node, fence.id, fence.point).await?,
    }
    Ok(state(&endpoints.node, true).await?)
}

pub(crate) async fn show(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: wire::ArchiveRequest,
) -> Result<wire::ArchiveResponse, CommandError> {
    let is_root = OpenTo::Root.check(node).await.is_ok();
    let mut state = state(&endpoints.node, is_root).await?;
    let age_max = if is_root { Duration::ZERO } else { CHECK_SHARED_FOR };
    if request.check
        && let Err(error) = check_newest_point(&endpoints.node, age_max).await
    {
        state.check_error = if is_root { error.to_string() } else { HIDDEN_CAUSE.into() };
    }
    Ok(state)
}

/// The subject in the audit log. It leaves out the parts of a request that may hold a secret by mistake.
pub(crate) fn subject(request: &wire::SetArchiveRequest) -> String {
    let wire::SetArchiveRequest {
        stop,
        url,
        retention_ms,
        interval_ms,
        thin_after_ms,
        thin_to_ms,
        no_thinning,
        recipients,
        no_encryption,
        excluded,
        new_timeline,
        rebase,
        pruning,
        switch_to,
        release_fence,
        own_name,
        followed_owner: _,
        followed_timeline: _,
    } = request;
    if release_fence.is_some() {
        return "release the fence".into();
    } else if !switch_to.is_empty() {
        return format!("switch to {}", part(switch_to));
    } else if !own_name.is_empty() {
        return format!("become the standby {}", part(own_name));
    }
    let actions = [(stop, "stop"), (new_timeline, "new timeline"), (rebase, "rebase")];
    if let Some((_, action)) = actions.into_iter().find(|it| *it.0) {
        return action.into();
    }
    let without_login = |url: &str| match url.split_once("://") {
        Some((scheme, rest))
            if rest.split('/').next().is_some_and(|it| it.contains([':', '@'])) =>
        {
            part(format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or_default()))
        }
        _ => part(url),
    };
    let (place, query) = url.split_once('?').unwrap_or((url.as_str(), ""));
    let endpoint = query.rsplit('&').find_map(|it| it.strip_prefix("endpoint="));
    let parts = [
        (!url.is_empty()).then(|| without_login(place)),
        endpoint.map(|it| format!("at {}", without_login(it))),
        (*retention_ms > 0).then(|| format!("retention {retention_ms} ms")),
        (*interval_ms > 0).then(|| format!("interval {interval_ms} ms")),
        (*thin_after_ms > 0).then(|| format!("thin after {thin_after_ms} ms")),
        (*thin_to_ms > 0).then(|| format!("thin to {thin_to_ms} ms")),
        no_thinning.then(|| "no thinning".into()),
        (*no_encryption || !recipients.is_empty())
            .then(|| format!("recipients {}", recipients.len())),
        (!excluded.is_empty()).then(|| format!("without {}", part(excluded.join(",")))),
        (!pruning.is_empty()).then(|| format!("pruning {}", part(pruning))),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(" ")
}

async fn check_store(node: &LocalNode, wanted: &ArchiveSettings) -> Result<(), ArchiveError> {
    let checked = node.timeout(STORE_ANSWERS_WITHIN, check_archive(node, wanted)).await;
    checked.ok_or_else(|| StoreError::Unavailable("it does not answer".into()))?
}

/// The settings after a request. A value that the request lacks stays, so no change ends the encryption by accident.
fn changed(
    mut settings: ArchiveSettings,
    request: wire::SetArchiveRequest,
) -> Result<ArchiveSettings, String> {
    let first_set = |times: [u64; 2]| times.into_iter().find(|it| *it > 0);
    settings.retention_ms =
        first_set([request.retention_ms, settings.retention_ms]).unwrap_or(DEFAULT_RETENTION_MS);
    settings.interval_ms =
        first_set([request.interval_ms, settings.interval_ms]).unwrap_or(DEFAULT_INTERVAL_MS);
    if request.no_thinning {
        settings.thinning = None;
    } else if request.thin_after_ms > 0 || request.thin_to_ms > 0 {
        let present = settings.thinning.unwrap_or_default();
        settings.thinning = Some(Thinning {
            after_ms: first_set([request.thin_after_ms, present.after_ms]).unwrap_or(0),
            every_ms: first_set([request.thin_to_ms, present.every_ms])
                .unwrap_or(DEFAULT_THIN_TO_MS),
        });
    }
    if !request.url.is_empty() {
        settings.url = request.url;
    }
    if request.no_encryption || !request.recipients.is_empty() {
        settings.recipients = request.recipients;
    }
    if !request.excluded.is_empty() {
        settings.left_out = ArchiveOmissions::from_names(&request.excluded)?;
    }
    match request.pruning.as_str() {
        "" => {}
        "nodes" => settings.is_pruned_externally = false,
        "external" => settings.is_pruned_externally = true,
        _ => return Err("the pruning must be `nodes` or `external`".into()),
    }
    check_settings(&settings).map_err(|it| it.to_string())?;
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_log_names_the_store_without_secrets() {
        for (url, expected) in [
            ("s3://key:se/cret@bucket/shop?token=secret", "s3://bucket/shop"),
            (
                "s3://bucket/a@b?endpoint=http://key:secret@host:1",
                "s3://bucket/a@b at http://host:1",
            ),
            ("/mnt/backups", "/mnt/backups"),
        ] {
            assert_eq!(
                subject(&wire::SetArchiveRequest { url: url.into(), ..Default::default() }),
                expected
            );
        }
    }
}
