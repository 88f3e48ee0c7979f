//! The [earlier behaviours](quorate_root::behaviours) that a running node keeps. It is a [state](crate::LocalNode::state)
//! of the node.

use std::sync::OnceLock;

use quorate_root::behaviours::Behaviours;
use tokio::sync::watch;

/// What a node knows of the behaviours that its cluster keeps. By default it knows that there are none.
#[derive(Debug)]
pub struct NodeBehaviours {
    /// None while a node that began with an empty disk has yet to learn them.
    kept: watch::Sender<Option<Behaviours>>,
    at_start: OnceLock<Behaviours>,
    /// The server sets them at the start.
    pub waiting: OnceLock<WaitingSettings>,
}

/// The settings of this node that have no effect, because its cluster keeps an earlier behaviour. Each line names one setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitingSettings {
    /// The settings that will stop the node's start once the cluster no longer ignores them.
    pub refused: Vec<String>,
    /// The other settings.
    pub others: Vec<String>,
}

impl Default for NodeBehaviours {
    fn default() -> Self {
        let kept = watch::Sender::new(Some(Behaviours::NONE));
        NodeBehaviours { kept, at_start: OnceLock::new(), waiting: OnceLock::new() }
    }
}

impl NodeBehaviours {
    /// Notes the behaviours that the node has started with, and whether they are known to be its cluster's.
    pub fn start(&self, kept: Behaviours, is_known: bool) {
        self.at_start.get_or_init(|| kept);
        self.kept.send_replace(is_known.then_some(kept));
    }

    /// Notes the behaviours that the cluster keeps now.
    pub fn set(&self, kept: Behaviours) {
        self.kept.send_replace(Some(kept));
    }

    /// The behaviours that the node's configuration and ports follow.
    pub fn at_start(&self) -> Behaviours {
        self.at_start.get().copied().unwrap_or_default()
    }

    /// The behaviours that the cluster keeps, if the node knows them.
    pub fn kept(&self) -> Option<Behaviours> {
        *self.kept.borrow()
    }

    /// Whether an earlier behaviour is in force. It is while the node does not know.
    pub fn keeps(&self, behaviour: Behaviours) -> bool {
        self.kept().is_none_or(|kept| kept.has(behaviour))
    }

    /// Waits until the node knows that it has started with its cluster's behaviours.
    pub async fn known(&self) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.kept.subscribe().wait_for(Option::is_some).await;
    }
}
