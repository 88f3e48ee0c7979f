//! The commands that list and adopt the [changes of behaviour](quorate_root::behaviours) of an upgrade.

use quorate_admin::audit::part;
use quorate_admin::command::CommandError;
use quorate_admin_proto::shards as wire;
use quorate_duties::behaviours::{NodeBehaviours, WaitingSettings};
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::AuthCommand;
use quorate_kv::auth::acl::{AccessChange, AccessCommand};
use quorate_kv::request::Command;
use quorate_root::behaviours::{BehaviourChange, Behaviours, IGNORES_SETTINGS, LEVEL};
use quorate_root::error::Error;
use quorate_root::levels::BEHAVIOUR_CHANGES;

pub(crate) fn list(
    node: &NodeClient,
    _: wire::BehavioursRequest,
) -> Result<wire::BehavioursResponse, Error> {
    let state = node.state::<NodeBehaviours>();
    let Some(kept) = state.kept() else { return Ok(wire::BehavioursResponse::default()) };
    let has_waiting = state.waiting.get().is_some_and(|it| *it != WaitingSettings::default());
    let changes = BEHAVIOUR_CHANGES.map(|it| wire::BehaviourChange {
        name: it.name.into(),
        summary: it.summary.into(),
        is_adopted: !kept.has(it.ends),
        needs_restart: it.needs_restart,
        awaits_restart: it.needs_restart
            && (it.ends != IGNORES_SETTINGS || has_waiting)
            && state.at_start().has(it.ends) != kept.has(it.ends),
    });
    Ok(wire::BehavioursResponse { changes: changes.into() })
}

pub(crate) async fn adopt(
    node: &NodeClient,
    request: wire::AdoptBehavioursRequest,
) -> Result<wire::AdoptBehavioursResponse, CommandError> {
    let chosen = chosen(&request)?;
    let level = node.status().await?.level;
    if level < LEVEL {
        return Err(CommandError::Refused(format!(
            "nothing was adopted: the choice is stored from feature level {} on, and the cluster has level {}. Upgrade all \
             members, and end a hold with `quorate upgrade finalize`",
            LEVEL.0, level.0
        )));
    }
    let ended = chosen.iter().fold(Behaviours::NONE, |all, it| all.with(it.ends));
    let command = AccessCommand { host: String::new(), change: Some(AccessChange::Adopt(ended.0)) };
    node.command(Command::Auth(AuthCommand::Access(Box::new(command)))).await?;
    Ok(wire::AdoptBehavioursResponse { names: chosen.iter().map(|it| it.name.into()).collect() })
}

/// The findings of `quorate doctor` about the settings that wait.
pub(crate) fn findings(node: &NodeClient) -> Vec<wire::Finding> {
    let state = node.state::<NodeBehaviours>();
    let Some(WaitingSettings { refused, others }) = state.waiting.get() else { return Vec::new() };
    let of_refused = match state.keeps(IGNORES_SETTINGS) {
        true => wire::Finding::warning(
            "settings-refused",
            "it ignores settings that Quorate cannot honour, as its earlier release did",
            "change or remove them, restart the member, and run `quorate upgrade adopt foreign-settings`",
        ),
        false => wire::Finding::error(
            "settings-refused",
            "it will not start again with its settings",
            "change or remove them, and restart the member",
        ),
    };
    let of_others = wire::Finding::warning(
        "settings-wait",
        "some of its settings have no effect yet, because its earlier release ignored them",
        "remove those that you do not want; then adopt the changes and restart the members, as `quorate upgrade status` says",
    );
    let both = [(of_refused, refused), (of_others, others)].into_iter();
    let found = both.filter(|(_, lines)| !lines.is_empty());
    found.map(|(finding, lines)| wire::Finding { details: lines.clone(), ..finding }).collect()
}

/// The subject of a request in the audit log.
pub(crate) fn subject(request: &wire::AdoptBehavioursRequest) -> String {
    let names = request.names.iter().take(2 * BEHAVIOUR_CHANGES.len()).map(part);
    Vec::from_iter(request.all.then(|| "all".to_owned()).into_iter().chain(names)).join(" ")
}

fn chosen(request: &wire::AdoptBehavioursRequest) -> Result<Vec<BehaviourChange>, CommandError> {
    let known = BEHAVIOUR_CHANGES.map(|it| it.name);
    let fault = match request.names.iter().find(|name| !known.contains(&name.as_str())) {
        Some(unknown) => format!("there is no change {}", part(unknown)),
        None if request.names.is_empty() && !request.all => "no change is named".into(),
        None => {
            let is_named = |it: &BehaviourChange| request.names.iter().any(|name| name == it.name);
            let chosen = BEHAVIOUR_CHANGES.into_iter().filter(|it| request.all || is_named(it));
            return Ok(chosen.collect());
        }
    };
    Err(CommandError::Invalid(format!("{fault}; the changes are {}", known.join(", "))))
}

#[cfg(test)]
mod tests {
    use quorate_root::behaviours::EARLIER;

    use super::*;

    #[test]
    fn one_unknown_name_refuses_the_request_and_all_ends_every_earlier_behaviour() {
        let ended = |names: &[&str], all| {
            let names = names.iter().map(|it| it.to_string()).collect();
            let chosen = chosen(&wire::AdoptBehavioursRequest { names, all }).ok()?;
            Some(chosen.iter().fold(Behaviours::NONE, |all, it| all.with(it.ends)))
        };
        assert_eq!(ended(&[], true), Some(EARLIER));
        assert_eq!(ended(&["ipv6"], false), Some(quorate_root::behaviours::ONLY_IPV4));
        assert_eq!(ended(&["ipv6", "ipv7"], false), None);
        assert_eq!(ended(&[], false), None);
    }
}
