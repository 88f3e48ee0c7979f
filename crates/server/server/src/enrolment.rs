//! Lets a node add itself to a cluster whose members are not listed anywhere, as the brokers of a compose file expect.
//!
//! Only a member that was itself [configured that way](crate::keyspaces) admits such a node. The peer port's checks are the only
//! ones, so the node needs a certificate if that port demands one.

use prost::Message;
use quorate_admin_service::topology::draw_id;
use quorate_duties::calls;
use quorate_duties::peers::{ANSWER_WITHIN, PeerCall, PeerError, check_head, with_head};
use quorate_duties::table::CallTable;
use quorate_kv::error::Error as StoreError;
use quorate_members::LocalMember;
use quorate_node::error::Error;
use quorate_node::service::MemberChange;
use quorate_runtime::{Routes, enquire};

use crate::config::HttpUrl;

/// A node's part in enrolments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Enrolment {
    /// Whether it admits other nodes.
    pub(crate) admits: bool,
    /// Whether it adds itself if it has no data.
    pub(crate) enrols: bool,
    /// Whether it then asks for a vote. Otherwise it becomes a data node.
    pub(crate) wants_vote: bool,
    /// The operator's name for the cluster; empty if there is none. Two nodes with different labels do not belong together.
    pub(crate) label: String,
}

calls! {
    /// Adds the member with a peer URL, unless the cluster has it.
    Enrol = 340 {
        #[prost(string, required, tag = "340")]
        peer_url: String,
        #[prost(bool, tag = "341")]
        wants_vote: bool,
        #[prost(string, tag = "342")]
        label: String,
    } -> EnrolReply;
}

/// An earlier version sends neither field.
#[derive(Message)]
struct EnrolReply {
    #[prost(bool, tag = "340")]
    is_member: bool,
    #[prost(bool, tag = "341")]
    has_other_label: bool,
}

/// A member's answer to a node that wants to add itself.
pub(crate) enum Answer {
    Admitted,
    /// Only an operator adds members to this cluster.
    Closed,
    OtherLabel,
}

impl Enrolment {
    /// Answers the nodes that want to add themselves.
    pub(crate) fn serve(&self, member: &LocalMember, services: &mut CallTable) {
        let (own, member) = (self.clone(), member.clone());
        services.add(move |call: Enrol| own.clone().admit(member.clone(), call));
    }

    /// Asks the member at `address` to add this node. It is safe to repeat.
    pub(crate) async fn ask(
        &self,
        (address, routes): (&str, &Routes),
        cluster: u64,
        own: &HttpUrl,
    ) -> Result<Answer, PeerError> {
        let call = Enrol {
            peer_url: own.to_string(),
            wants_vote: self.wants_vote,
            label: self.label.clone(),
        };
        let answer =
            enquire(address, routes, &with_head(cluster, call.to_question()), ANSWER_WITHIN).await;
        let answer = answer.map_err(|it| PeerError::Unanswered(it.to_string()))?;
        match check_head(Some(cluster), &answer) {
            Err(PeerError::Refused(Error::Store(StoreError::PermissionDenied))) => {
                return Ok(Answer::Closed);
            }
            outcome => outcome?,
        };
        Ok(match EnrolReply::decode(answer).map_err(|_| PeerError::invalid_answer())? {
            EnrolReply { is_member: true, .. } => Answer::Admitted,
            EnrolReply { has_other_label: true, .. } => Answer::OtherLabel,
            EnrolReply { .. } => Answer::Closed,
        })
    }

    async fn admit(self, member: LocalMember, call: Enrol) -> Result<EnrolReply, Error> {
        if !self.admits {
            return Err(Error::Store(StoreError::PermissionDenied));
        }
        if !self.label.is_empty() && !call.label.is_empty() && self.label != call.label {
            return Ok(EnrolReply { is_member: false, has_other_label: true });
        }
        let url = call.peer_url.parse::<HttpUrl>().map_err(|_| Error::MemberBadUrls)?;
        let peer_urls = vec![url.to_string()];
        let node = draw_id(&peer_urls);
        let change = match call.wants_vote {
            true => MemberChange::Add { node, peer_urls, is_learner: false },
            false => MemberChange::AddDataNode { node, peer_urls },
        };
        match member.change(change).await {
            Ok(_) => tracing::info!(peer_url = %url, "a node has added itself to the cluster"),
            Err(Error::PeerUrlExists) => {}
            Err(error) => return Err(error),
        }
        Ok(EnrolReply { is_member: true, has_other_label: false })
    }
}
