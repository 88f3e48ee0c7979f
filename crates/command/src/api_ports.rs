//! Learns from the client ports where the members serve an API that has ports of its own.

use quorate_client::proto::shards::{ApiPort, VersionRequest};
use quorate_client::{ClientError, Credentials, Dialer, Endpoint};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::addresses::{is_local_host, is_same, of_port as address};
use crate::endpoints::{EndpointArgs, Nodes};
use crate::error::CliError;
use crate::survey::survey;
use crate::{complain, diagnosis};

/// The id of each flag that names an API's ports directly. Such a flag takes the place of `--endpoints`.
pub const PORTS_FLAG: &str = "api-ports";

/// Binaries that know this feature level tell their ports, whichever level their cluster has.
pub(crate) const TELLS_PORTS_FROM: u32 = 19;

/// An API with ports of its own.
#[derive(Clone, Copy)]
pub struct PortApi {
    /// The flag of `serve` that turns the API on, without its dashes.
    pub name: &'static str,
    /// The command's flag that names the ports directly.
    pub flag: &'static str,
    /// The port beside the client port 2379.
    pub default_port: u16,
}

/// The ports of an API, with the TLS and the login for them.
pub struct ApiAccess {
    /// The ports as `HOST:PORT`, in the order in which to try them.
    pub addresses: Vec<String>,
    /// The members behind the ports, if the cluster was asked.
    pub members: Vec<ApiPort>,
    /// The TLS client, if TLS is used.
    pub dialer: Option<Dialer>,
    /// The user who logs in.
    pub user: Option<Credentials>,
    /// The Redis password with its user, for a cluster whose authentication is off.
    pub redis_user: Option<Credentials>,
}

impl PortApi {
    /// Takes the ports that were `given`, or else asks the cluster. A missing majority is only a warning: shards may still serve.
    pub async fn find(
        self,
        flags: &mut EndpointArgs,
        given: Vec<String>,
    ) -> Result<ApiAccess, CliError> {
        flags.ignore_etcdctl();
        if !given.is_empty() {
            flags.use_api_ports(self.name, given.clone());
        }
        let nodes = flags.nodes()?.with_local_login();
        let members = if given.is_empty() { self.locate(flags, &nodes).await? } else { Vec::new() };
        Self::access(flags, nodes, members, given)
    }

    /// As [`PortApi::find`], for a command whose `--endpoints` may be client ports or the API's own. It uses no default port.
    pub async fn find_at_endpoints(self, flags: &EndpointArgs) -> Result<ApiAccess, CliError> {
        let nodes = flags.nodes()?.with_local_login();
        if !flags.has_context() && !diagnosis::are_client_ports(&nodes).await {
            return Self::access(flags, nodes, Vec::new(), flags.given_endpoints().to_vec());
        }
        match self.learn(&nodes).await {
            Err(CliError::Client(error)) => Err(diagnosis::explain(error, &nodes).await),
            members => Self::access(flags, nodes, members?, Vec::new()),
        }
    }

    fn access(
        flags: &EndpointArgs,
        nodes: Nodes,
        members: Vec<ApiPort>,
        given: Vec<String>,
    ) -> Result<ApiAccess, CliError> {
        let dialer = match members.first() {
            Some(port) if !port.has_tls => None,
            Some(_) => flags.tls().dialer(true, &[])?,
            None => {
                flags.tls().dialer(given.iter().any(|it| it.trim().starts_with("https://")), &[])?
            }
        };
        let addresses =
            if given.is_empty() { members.iter().map(address).collect() } else { given };
        let redis_user =
            flags.redis_login().filter(|it| !it.password.is_empty()).map(|it| {
                match it.name.is_empty() {
                    true => Credentials { name: "default".into(), ..it },
                    false => it,
                }
            });
        Ok(ApiAccess { addresses, members, dialer, user: nodes.user, redis_user })
    }

    /// At least one port. All have TLS, or none has.
    async fn locate(self, flags: &EndpointArgs, nodes: &Nodes) -> Result<Vec<ApiPort>, CliError> {
        let learned = self.learn(nodes).await;
        if !nodes.are_named {
            // The default port wins while it is open. It may be a `redis-server`, which has no client port.
            let default = self.default_at("127.0.0.1", flags.tls().dialer(false, &[])?.is_some());
            let at = address(&default);
            let is_learned = learned.iter().flatten().any(|it| is_same(&address(it), &at));
            let is_down = matches!(learned, Err(CliError::Client(ClientError::AllFailed(_))));
            let connecting = timeout(nodes.options.connect_timeout, TcpStream::connect(&at));
            if is_down || (!is_learned && matches!(connecting.await, Ok(Ok(_)))) {
                // A node on this machine may advertise the default port under another name, as it does in a container.
                let has_other_ports =
                    learned.is_ok_and(|all| all.iter().all(|it| it.port != default.port));
                if has_other_ports && nodes.user.is_some() {
                    return Err(CliError::Misuse(format!(
                        "the login may be for the cluster on this machine, or for another server at {at}; to choose, give --endpoints or {}",
                        self.flag
                    )));
                }
                return Ok(vec![default]);
            }
        }
        match learned {
            Err(CliError::Client(error)) => Err(diagnosis::explain(error, nodes).await),
            learned => learned,
        }
    }

    async fn learn(self, nodes: &Nodes) -> Result<Vec<ApiPort>, CliError> {
        let PortApi { name, flag, .. } = self;
        let mut failures = Vec::new();
        for endpoint in &nodes.endpoints {
            match self.ask(nodes, endpoint).await {
                Ok(ports) if ports.is_empty() => {}
                Ok(ports) => return self.usable(nodes, ports),
                Err(error @ ClientError::Refused { .. }) => return Err(error.into()),
                Err(error) => failures.push(error),
            }
        }
        if failures.len() == nodes.endpoints.len() {
            return Err(ClientError::AllFailed(failures).into());
        }
        // Only some members may serve the API.
        let answering = survey(nodes).await?.into_iter().filter(|it| it.status.is_ok());
        for endpoint in nodes.at(&Vec::from_iter(answering.map(|it| it.endpoint)))? {
            if !nodes.endpoints.contains(&endpoint)
                && let Ok(ports) = self.ask(nodes, &endpoint).await
                && !ports.is_empty()
            {
                return self.usable(nodes, ports);
            }
        }
        Err(CliError::NotDone(format!(
            "no member that answers has a port for this command; start the members with --{name}\n\
             Members of an earlier release do not tell their ports: name them with {flag}."
        )))
    }

    /// The ports that one node knows. Its own come first, unless it has no leader.
    async fn ask(self, nodes: &Nodes, endpoint: &Endpoint) -> Result<Vec<ApiPort>, ClientError> {
        let client = nodes.alone(endpoint.clone()).client()?;
        let version = client
            .version_with(VersionRequest { ports_of: self.name.into(), ..Default::default() })
            .await?;
        let asked = endpoint.to_string();
        let (host, port) = asked
            .rsplit_once(':')
            .filter(|_| !asked.starts_with("unix:"))
            .unwrap_or(("localhost", ""));
        let host = host.trim_matches(['[', ']']);
        let Some(mut ports) =
            version.filter(|it| it.feature_level_known >= TELLS_PORTS_FROM).map(|it| it.ports)
        else {
            // This is a guess, so a login does not follow it.
            return Ok(Vec::from_iter(
                (port == "2379" && !nodes.has_login())
                    .then(|| self.default_at(host, endpoint.has_tls())),
            ));
        };
        // A remote node that advertises 127.0.0.1 must not send the command to a server on this machine.
        for port in ports.iter_mut().filter(|it| is_local_host(&it.host) && !is_local_host(host)) {
            port.host = host.into();
        }
        if !ports.is_empty()
            && let Some((_, Ok(status))) = client.statuses().await.pop()
        {
            let (own, has_leader) =
                (status.header.map_or(0, |it| it.member_id), status.leader != 0);
            let (first, rest): (Vec<_>, Vec<_>) =
                ports.into_iter().partition(|it| (it.member == own) == has_leader);
            ports = [first, rest].concat();
            if !has_leader && let Some(cause) = diagnosis::about_members(nodes).await {
                complain(&cause);
            }
        }
        Ok(ports)
    }

    /// Keeps the ports with TLS, or those without. A login that was given for TLS never goes to a port without it.
    fn usable(self, nodes: &Nodes, mut ports: Vec<ApiPort>) -> Result<Vec<ApiPort>, CliError> {
        let uses_tls = nodes.endpoints.iter().any(Endpoint::has_tls)
            || ports.iter().all(|it| it.has_tls)
            || (nodes.dialer.is_some() && ports.iter().any(|it| it.has_tls));
        let all = Vec::from_iter(ports.iter().map(address)).join(",");
        ports.retain(|it| it.has_tls == uses_tls);
        if ports.is_empty() {
            return Err(CliError::NotDone(format!(
                "the ports of --{} have no TLS, so nothing was sent; to use them, give {} {all} and no flag for TLS",
                self.name, self.flag
            )));
        }
        Ok(ports)
    }

    fn default_at(self, host: &str, has_tls: bool) -> ApiPort {
        ApiPort { host: host.into(), port: self.default_port.into(), has_tls, ..ApiPort::default() }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::Options;

    use super::*;
    use crate::endpoints::TlsChoice;

    #[test]
    fn a_login_for_tls_goes_to_no_port_without_it() {
        let api = PortApi { name: "redis", flag: "--redis", default_port: 6379 };
        let kept = |trusts_anyone: bool, ports: &[bool]| {
            let tls = TlsChoice {
                cacert: None,
                cert: None,
                key: None,
                trusts_anyone,
                is_plain: true,
                flags: "--",
            };
            let nodes = Nodes::elsewhere("a:1", &tls, None, Options::default()).unwrap();
            let kept = api.usable(
                &nodes,
                ports.iter().map(|has_tls| api.default_at("a", *has_tls)).collect(),
            );
            kept.ok().map(|ports| Vec::from_iter(ports.iter().map(|it| it.has_tls)))
        };
        assert_eq!(kept(true, &[false]), None);
        assert_eq!(kept(true, &[false, true]), Some(vec![true]));
        assert_eq!(kept(false, &[true, false]), Some(vec![false]));
        assert_eq!(kept(false, &[true]), Some(vec![true]));
    }
}
