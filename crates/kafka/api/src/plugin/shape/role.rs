//! The roles of a process, and the ids that it has for Kafka's clients.

use quorate_kafka_catalog::BrokerIds;
use quorate_settings::Review;

use crate::properties::{Properties, Property, items};

const CLUSTER_ID_BYTES_MAX: usize = 255;

/// What the settings ask a process to be, also if they have to wait.
#[derive(Clone, Debug, Default)]
pub(crate) struct Role {
    /// None without `process.roles`.
    pub(crate) is_controller: Option<bool>,
    /// Whether it serves no clients.
    pub(crate) is_only_controller: bool,
    pub(crate) ids: BrokerIds,
}

impl Role {
    pub(crate) fn read(properties: &Properties, review: &mut Review) -> Self {
        let mut role = Role::default();
        if let Some(roles) = properties.get("process.roles") {
            let has = |name: &str| items(&roles.value).any(|it| it == name);
            let (is_broker, is_controller) = (has("broker"), has("controller"));
            let count = usize::from(is_broker) + usize::from(is_controller);
            if count == 0 || count != items(&roles.value).count() {
                review.refuse(roles.origin(), "write broker, controller, or broker,controller");
            } else {
                _ = review
                    .takes_effect(roles.origin(), "a controller votes, and a broker has records");
                (role.is_controller, role.is_only_controller) = (Some(is_controller), !is_broker);
            }
        }
        // -1 is the default of both, and asks for any id.
        let ids = ["node.id", "broker.id"].map(|it| properties.get(it));
        for setting in ids.into_iter().flatten().filter(|it| it.value != "-1") {
            match setting.value.parse::<i32>().ok().and_then(|it| u32::try_from(it).ok()) {
                None => review.refuse(setting.origin(), "write a number from 0 to 2147483647"),
                Some(id) if *role.ids.broker.get_or_insert(id) != id => {
                    review.refuse(setting.origin(), "it differs from node.id; remove it");
                }
                Some(_) => _ = review.takes_effect(setting.origin(), "it is the broker's id"),
            }
        }
        for name in ["cluster.id", "kraft.cluster.id"] {
            if let Some(setting) = properties.get(name) {
                read_cluster_id(setting, &mut role.ids.cluster, review);
            }
        }
        role
    }
}

fn read_cluster_id(setting: &Property, known: &mut Option<String>, review: &mut Review) {
    let id = &setting.value;
    if id.len() > CLUSTER_ID_BYTES_MAX || id.contains(char::is_control) {
        review.refuse(setting.origin(), "write one line of at most 255 bytes");
    } else if known.get_or_insert_with(|| id.clone()) != id {
        review.refuse(setting.origin(), "it differs from CLUSTER_ID; remove one of them");
    } else {
        _ = review.takes_effect(setting.origin(), "it is the cluster's id for Kafka's clients");
    }
}
