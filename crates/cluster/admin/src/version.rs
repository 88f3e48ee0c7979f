//! The handler of the command that asks a node for its version.

use quorate_admin_proto::shards as wire;
use quorate_frontend::version::BuildVersion;
use quorate_root::error::Error;

pub(crate) async fn version(
    own: BuildVersion,
    event_loops: u32,
    _: wire::VersionRequest,
) -> Result<wire::VersionResponse, Error> {
    Ok(wire::VersionResponse {
        number: own.number.into(),
        commit: own.commit.into(),
        feature_level_known: own.feature_level_known,
        has_lab: own.has_lab,
        event_loops,
    })
}
