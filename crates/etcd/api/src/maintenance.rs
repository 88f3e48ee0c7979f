//! The Maintenance service: the status of a node, alarms, hashes, snapshots and the transfer of leadership.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::service::{Alarm, Member, MemberChange};
use quorate_frontend::access::OpenTo;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_root::error::Error as NodeError;
use quorate_root::members::NO_MEMBER;

use crate::error::Error;
use crate::face::{ETCD_RELEASE, ETCD_VERSION, EtcdService};
use crate::proto::etcdserverpb::{
    self as wire, alarm_request::AlarmAction, downgrade_request::DowngradeAction,
};

/// How long a member may take to take over.
const TRANSFERRED_WITHIN: Duration = Duration::from_secs(5);
/// How often it is asked whether it has.
const LOOK_EVERY: Duration = Duration::from_millis(5);

impl EtcdService {
    pub(crate) async fn alarm(
        &self,
        request: wire::AlarmRequest,
    ) -> Result<wire::AlarmResponse, Error> {
        let action = AlarmAction::try_from(request.action)
            .map_err(|_| StoreError::Unsupported("an unknown action on alarms"))?;
        if action != AlarmAction::Get {
            self.admit(OpenTo::Root).await?;
        }
        let before = self.node.members(true).await?.members;
        // Of no alarm, or of one that etcd has not, there is none.
        let named = Alarm::from_number(request.alarm).filter(|alarm| alarm.as_etcd() == *alarm);
        let of_kind = |alarm: &wire::AlarmMember| named.is_none_or(|of| alarm.alarm == of.number());
        let mut raised: Vec<_> = alarms(&before).into_iter().filter(of_kind).collect();
        let is_of_no_member = request.member_id == NO_MEMBER.0;
        let alarms = match (action, named) {
            (AlarmAction::Get, _) => raised,
            (AlarmAction::Activate, None) => Vec::new(),
            // Without an alarm, only "all alarms of all members" has a meaning.
            (AlarmAction::Deactivate, None) if !is_of_no_member => Vec::new(),
            (AlarmAction::Activate, Some(alarm)) => {
                let alarm =
                    wire::AlarmMember { member_id: request.member_id, alarm: alarm.number() };
                self.set_alarms(vec![alarm], true, &before).await?
            }
            (AlarmAction::Deactivate, _) => {
                let is_meant = |alarm: &wire::AlarmMember| alarm.member_id == request.member_id;
                // Member 0 stands for all members, unless it has the named alarm itself.
                if !is_of_no_member || (named.is_some() && raised.iter().any(is_meant)) {
                    raised.retain(is_meant);
                }
                self.set_alarms(raised, false, &before).await?
            }
        };
        let status = self.node.status().await?;
        Ok(wire::AlarmResponse { header: self.header(status.revision, status.term), alarms })
    }

    async fn set_alarms(
        &self,
        alarms: Vec<wire::AlarmMember>,
        is_raised: bool,
        members: &[Member],
    ) -> Result<Vec<wire::AlarmMember>, Error> {
        for wire::AlarmMember { member_id, alarm } in &alarms {
            let alarm = Alarm::from_number(*alarm);
            // An alarm is cleared with all others that clients see under its name.
            let own = members.iter().filter(|member| member.node.0 == *member_id && !is_raised);
            let hidden: Vec<Alarm> = own
                .flat_map(|member| member.info.alarms())
                .filter(|it| Some(it.as_etcd()) == alarm && Some(*it) != alarm)
                .collect();
            for alarm in alarm.into_iter().chain(hidden) {
                let set = |node| {
                    self.leading_node.change_members(MemberChange::SetAlarm {
                        node,
                        alarm,
                        is_raised,
                    })
                };
                match set(NodeId(*member_id)).await {
                    // A leader of an earlier version knows only the alarms of members.
                    Err(NodeError::MemberNotFound) if *member_id == NO_MEMBER.0 => {
                        for member in members {
                            set(member.node).await?;
                        }
                    }
                    outcome => drop(outcome?),
                }
            }
        }
        if !alarms.is_empty() {
            // The leader has answered, and this node may not have the change yet. This read waits for it, since the client may
            // ask this node next. The alarms are set even if the read fails.
            let _ = self.node.members(true).await;
        }
        Ok(alarms)
    }

    pub(crate) async fn maintenance_status(
        &self,
        _: wire::StatusRequest,
    ) -> Result<wire::StatusResponse, Error> {
        let status = self.node.status().await?;
        let members = self.node.members(false).await?.members;
        // Never 0, as in etcd, also at a member without keys: JSON would leave the field out.
        let in_use = status.bytes.max(1).min(status.occupied_bytes);
        let as_wire = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let mut errors = Vec::new();
        if status.leader.is_none() {
            errors.push(Error::from(NodeError::NoLeader).to_string());
        }
        if status.is_receiving_snapshot {
            errors.push(format!(
                "member {:x} is behind, and receives a snapshot",
                self.config.member_id.0
            ));
        }
        errors.extend(status.store_trouble);
        errors.extend(alarms(&members).into_iter().map(|alarm| {
            let kind = wire::AlarmType::try_from(alarm.alarm).unwrap_or_default();
            format!("memberID:{} alarm:{} ", alarm.member_id, kind.as_str_name())
        }));
        Ok(wire::StatusResponse {
            header: self.header(status.revision, status.term),
            version: ETCD_VERSION.to_owned(),
            db_size: as_wire(status.occupied_bytes),
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.commit_index,
            raft_term: status.term,
            raft_applied_index: status.applied_index,
            errors,
            db_size_in_use: as_wire(in_use),
            is_learner: status.is_learner,
            storage_version: ETCD_RELEASE.to_owned(),
            db_size_quota: as_wire(status.quota_bytes.unwrap_or(0)),
            downgrade_info: Some(wire::DowngradeInfo::default()),
        })
    }

    /// It covers all keyspaces on this node. etcd's answer is empty.
    pub(crate) async fn defragment(
        &self,
        _: wire::DefragmentRequest,
    ) -> Result<wire::DefragmentResponse, Error> {
        self.node.defragment().await?;
        Ok(wire::DefragmentResponse { header: None })
    }

    pub(crate) async fn hash(&self, _: wire::HashRequest) -> Result<wire::HashResponse, Error> {
        let request = wire::HashKvRequest { revision: 0 };
        let wire::HashKvResponse { header, hash, .. } = self.hash_kv(request).await?;
        Ok(wire::HashResponse { header, hash })
    }

    /// The number itself is not etcd's, which hashes its own file format: two nodes of one cluster have the same.
    pub(crate) async fn hash_kv(
        &self,
        request: wire::HashKvRequest,
    ) -> Result<wire::HashKvResponse, Error> {
        let upto = (request.revision > 0).then_some(Revision(request.revision));
        let digest = self.node.digest(upto).await?;
        let (header, compacted) =
            (self.header(digest.revision, digest.term), digest.compact_revision);
        let upto = digest.upto;
        let computed = tokio::task::spawn_blocking(move || digest.compute()).await;
        let computed = computed.map_err(|_| NodeError::Stopped)?.map_err(StoreError::from)?;
        Ok(wire::HashKvResponse {
            header,
            hash: (computed >> 32) as u32,
            compact_revision: compacted.0,
            hash_revision: upto.0,
        })
    }

    pub(crate) async fn move_leader(
        &self,
        request: wire::MoveLeaderRequest,
    ) -> Result<wire::MoveLeaderResponse, Error> {
        let to = NodeId(request.target_id);
        self.transfer_leadership(to).await?;
        let moved = async {
            while self.node.status().await?.leader != Some(to) {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            Ok(())
        };
        let is_in_time = tokio::time::timeout(TRANSFERRED_WITHIN, moved).await;
        is_in_time.unwrap_or(Err(Error::LeaderTransferTimedOut))?;
        Ok(wire::MoveLeaderResponse { header: None })
    }

    /// There is no older version that could read this version's data. As in etcd, a cancellation always succeeds.
    pub(crate) async fn downgrade(
        &self,
        request: wire::DowngradeRequest,
    ) -> Result<wire::DowngradeResponse, Error> {
        Err(match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Cancel) => {
                let status = self.node.status().await?;
                let header = self.header(status.revision, status.term);
                return Ok(wire::DowngradeResponse {
                    header,
                    version: self.admin.etcd_release().into(),
                });
            }
            Ok(_) if is_version(&request.version) => Error::BadDowngradeTarget,
            Ok(_) => Error::BadDowngradeVersion,
            Err(_) => Error::UnknownAction,
        })
    }
}

/// Whether this is three numbers with points between them, and perhaps a word behind.
fn is_version(text: &str) -> bool {
    let numbers = text.split(['-', '+']).next().unwrap_or_default();
    let numbers: Vec<_> = numbers.split('.').map(str::parse::<u32>).collect();
    numbers.len() == 3 && numbers.iter().all(Result::is_ok)
}

/// Every alarm that is raised, as clients know it.
fn alarms(members: &[Member]) -> Vec<wire::AlarmMember> {
    let mut all = Vec::new();
    for member in members {
        let carried = member.info.alarms().filter(|alarm| member.info.carries(*alarm));
        let own = member.info.own_alarms().map(|alarm| (member.node, alarm));
        for (node, alarm) in carried.map(|alarm| (NO_MEMBER, alarm)).chain(own) {
            let alarm = wire::AlarmMember { member_id: node.0, alarm: alarm.as_etcd().number() };
            if !all.contains(&alarm) {
                all.push(alarm);
            }
        }
    }
    all
}
