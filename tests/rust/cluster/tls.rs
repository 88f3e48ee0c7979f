//! Three processes that use TLS between each other and with clients: which clients are served, which are refused, and which
//! settings change without a restart.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use quorate_core::NodeId;
use quorate_server::{Config, Settings};
use quorate_tls::{Allowed, Authorities, Caller, Dialer, PairFiles, Versions};
use quorate_torture::{Cluster, NodeIndex, http};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::frames;

const WITHIN: Duration = Duration::from_secs(60);

fn quorate() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["QUORATE_", "ETCD_", "ETCDCTL_"].iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Signs for nodes and clients.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    fn new(dir: &Path, name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        fs::write(dir.join(format!("{name}.pem")), issuer.pem()).unwrap();
        Authority { issuer }
    }

    fn sign(&self, dir: &Path, name: &str) {
        self.sign_for(dir, name, &["127.0.0.1"]);
    }

    /// A certificate that is good for these hosts.
    fn sign_for(&self, dir: &Path, name: &str, hosts: &[&str]) {
        let hosts: Vec<String> = hosts.iter().map(|host| host.to_string()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        // The key first: a node that looks in between finds two that do not belong together, and keeps what it has.
        fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
        fs::write(dir.join(format!("{name}.crt")), certificate.pem()).unwrap();
    }
}

/// A cluster with its certificates. Node 0 is named n1.
struct Nodes {
    cluster: Cluster,
    /// The working directory of the nodes and of commands.
    dir: TempDir,
    /// What every node is told; `NODE` stands for its name.
    flags: Vec<String>,
}

impl Nodes {
    /// Nodes that do not run yet, with more flags.
    fn stopped(dir: TempDir, size: usize, flags: &[&str]) -> Self {
        let cluster = Cluster::stopped(env!("CARGO_BIN_EXE_quorate"), size).unwrap();
        Nodes { cluster, dir, flags: flags.iter().map(|flag| flag.to_string()).collect() }
    }

    /// Starts `size` nodes, whose URLs have these schemes, with more flags.
    fn start(
        dir: TempDir,
        size: usize,
        schemes: (&'static str, &'static str),
        flags: &[&str],
    ) -> Self {
        let mut nodes = Nodes::stopped(dir, size, flags);
        (0..size).for_each(|at| nodes.cluster.set_schemes(NodeIndex(at), schemes));
        (0..size).for_each(|at| nodes.launch(at));
        nodes
    }

    fn launch(&mut self, at: usize) {
        let node = NodeIndex(at);
        let mut command = self.cluster.command(node);
        command.args(self.flags.iter().map(|flag| flag.replace("NODE", &node.to_string())));
        command.current_dir(self.dir.path());
        self.cluster.launch_with(node, command).unwrap();
    }

    fn stop(&mut self, at: usize) {
        self.cluster.kill_9(NodeIndex(at)).unwrap();
    }

    fn client(&self, at: usize) -> SocketAddr {
        self.cluster.client_address(NodeIndex(at))
    }

    /// A file that a node has made for its own TLS.
    fn fixture(&self, at: usize, name: &str) -> String {
        self.cluster.data_dir(NodeIndex(at)).join("fixtures").join(name).display().to_string()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs a command of the client's with a node.
    fn run(&self, node: usize, scheme: &str, args: &[&str]) -> Output {
        let endpoint = format!("{scheme}{}", self.client(node));
        quorate()
            .current_dir(self.dir.path())
            .args(args)
            .args(["--endpoints", &endpoint, "--timeout", "5"])
            .output()
            .unwrap()
    }

    /// What it writes, once it is done.
    fn eventually(&self, node: usize, scheme: &str, args: &[&str]) -> String {
        let deadline = Instant::now() + WITHIN;
        loop {
            let output = self.run(node, scheme, args);
            if output.status.success() {
                return String::from_utf8(output.stdout).unwrap();
            }
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(Instant::now() < deadline, "{args:?}: {said}\n{}", self.log(node));
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Why it is not done.
    fn refused(&self, node: usize, scheme: &str, args: &[&str]) -> String {
        let output = self.run(node, scheme, args);
        assert!(!output.status.success(), "{args:?} was done");
        String::from_utf8(output.stderr).unwrap()
    }

    fn log(&self, node: usize) -> String {
        self.cluster.log(NodeIndex(node))
    }
}

const GOOD: [&str; 6] = ["--cacert", "ca.pem", "--cert", "ada.crt", "--key", "ada.key"];

#[test]
fn a_cluster_serves_those_with_a_good_certificate_and_takes_new_ones_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let stranger = Authority::new(dir.path(), "stranger-ca");
    ["node", "ada"].iter().for_each(|name| authority.sign(dir.path(), name));
    stranger.sign(dir.path(), "eve");
    let flags = [
        ["--cert-file=node.crt", "--key-file=node.key", "--trusted-ca-file=ca.pem"],
        ["--peer-cert-file=node.crt", "--peer-key-file=node.key", "--peer-trusted-ca-file=ca.pem"],
        ["--client-cert-auth", "--peer-client-cert-auth=true", "--peer-cert-allowed-cn=node"],
    ];
    let mut flags = flags.concat();
    flags.push("--log-level=info,quorate_http=debug");
    let nodes = Nodes::start(dir, 3, ("https", "https"), &flags);
    let with = |words: &[&'static str], credentials: &[&'static str]| [words, credentials].concat();

    nodes.eventually(0, "https://", &with(&["put", "greeting", "hello"], &GOOD));
    for node in 0..3 {
        // The scheme may be left out where a flag is about TLS.
        let said = nodes.eventually(node, "", &with(&["get", "greeting"], &GOOD));
        assert!(said.contains("hello"), "{said}");
    }
    crate::logs::await_words(&|| nodes.log(0), "common_name=\"ada\"");

    let get = ["get", "greeting"];
    let said = nodes.refused(0, "https://", &with(&get, &["--cacert", "ca.pem"]));
    assert!(said.contains("--cert FILE"), "{said}");
    crate::logs::await_words(&|| nodes.log(0), "it shows no certificate");
    let eve = ["--cacert", "ca.pem", "--cert", "eve.crt", "--key", "eve.key"];
    nodes.refused(0, "https://", &with(&get, &eve));
    let put = ["put", "greeting", "stranger"];
    let said = nodes.refused(0, "http://", &put);
    assert!(!said.contains("may have happened"), "{said}");
    assert!(said.contains("it speaks TLS; write https://127.0.0.1:"), "{said}");
    let said = nodes.refused(0, "https://", &with(&get, &["--cacert", "stranger-ca.pem"]));
    assert!(said.contains("no trusted authority has signed its certificate"), "{said}");

    // Another authority signs for the nodes, and both are trusted, as when one is replaced.
    let both = ["ca.pem", "stranger-ca.pem"].map(|name| fs::read(nodes.file(name)).unwrap());
    fs::write(nodes.file("ca.new"), both.concat()).unwrap();
    fs::rename(nodes.file("ca.new"), nodes.file("ca.pem")).unwrap();
    stranger.sign(nodes.dir.path(), "node");
    let new = ["--cacert", "stranger-ca.pem", "--cert", "eve.crt", "--key", "eve.key"];
    let said = nodes.eventually(1, "https://", &with(&get, &new));
    assert!(said.contains("hello"), "{said}");
}

#[test]
fn a_node_that_makes_its_own_certificates_keeps_them_and_is_reached_by_who_has_them() {
    let flags = ["--auto-tls", "--peer-auto-tls"];
    let nodes = Nodes::start(tempfile::tempdir().unwrap(), 3, ("https", "https"), &flags);
    let trusting = ["put", "k", "v", "--insecure-transport=false", "--insecure-skip-tls-verify"];
    nodes.eventually(0, "", &trusting);
    let said = nodes.eventually(
        1,
        "https://",
        &["get", "k", "--cacert", &nodes.fixture(1, "client/cert.pem")],
    );
    assert!(said.contains('v'), "{said}");
    let said = nodes.refused(
        1,
        "https://",
        &["get", "k", "--cacert", &nodes.fixture(0, "client/cert.pem")],
    );
    assert!(said.contains("certificate"), "{said}");
    assert!(Path::new(&nodes.fixture(2, "peer/key.pem")).exists());
}

/// How many connections the node that serves clients at this address has refused on its peer port.
async fn refused(client: SocketAddr) -> u64 {
    metric(client, "quorate_peer_strangers_total").await
}

async fn metric(client: SocketAddr, name: &str) -> u64 {
    let metrics = http::get(client, "/metrics", WITHIN).await;
    let metrics = metrics.expect("it serves its metrics").body;
    let number = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    number.expect("it has the metric").parse().expect("a number")
}

#[tokio::test]
async fn peers_that_do_not_agree_on_tls_say_so_once() {
    let mut nodes = Nodes::stopped(tempfile::tempdir().unwrap(), 2, &["--peer-auto-tls"]);
    nodes.cluster.set_schemes(NodeIndex(0), ("http", "https"));
    nodes.launch(0);
    // The second one has not heard that the first speaks TLS.
    nodes.cluster.set_schemes(NodeIndex(0), ("http", "http"));
    nodes.launch(1);
    let log = |at: usize| nodes.log(at);
    let deadline = Instant::now() + WITHIN;
    let told = "does not speak TLS and this port does";
    while !(log(0).contains(told) && log(1).contains(told)) {
        assert!(Instant::now() < deadline, "n1:\n{}\nn2:\n{}", log(0), log(1));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    while refused(nodes.client(0)).await < 4 {
        assert!(Instant::now() < deadline, "no further attempt was made:\n{}", log(1));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    nodes.cluster.kill_9_all().unwrap();
    for at in 0..2 {
        assert_eq!(nodes.log(at).matches(told).count(), 1, "{}", nodes.log(at));
    }
}

#[tokio::test]
async fn a_member_that_was_away_lets_in_one_that_has_moved_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    ["n1", "n2", "n3"].iter().for_each(|name| authority.sign(dir.path(), name));
    // Who is called can be reached at either host; what a caller shows names the one that it has.
    authority.sign_for(dir.path(), "called", &["127.0.0.1", "localhost"]);
    let flags = [
        "--peer-cert-file=called.crt",
        "--peer-key-file=called.key",
        "--peer-client-cert-file=NODE.crt",
        "--peer-client-key-file=NODE.key",
        "--peer-trusted-ca-file=ca.pem",
    ];
    let mut nodes = Nodes::start(dir, 3, ("http", "https"), &flags);
    nodes.eventually(2, "", &["put", "k", "before"]);
    nodes.stop(2);

    let moved = nodes.cluster.peer_url(NodeIndex(0)).replace("127.0.0.1", "localhost");
    nodes.eventually(1, "", &["member", "update", "n1", "--peer-urls", &moved]);
    // Once it reads what is newest, it knows that the change is committed.
    nodes.eventually(1, "", &["get", "k"]);
    nodes.stop(0);
    authority.sign_for(nodes.dir.path(), "n1", &["localhost"]);
    nodes.launch(0);
    nodes.eventually(0, "", &["put", "k", "after"]);
    // Only who leads has something to say to the one that was away.
    let deadline = Instant::now() + WITHIN;
    while metric(nodes.client(0), "etcd_server_is_leader").await == 0 {
        assert!(Instant::now() < deadline, "{}", nodes.log(0));
        // A node that does not lead refuses.
        nodes.run(1, "", &["move-leader", "n1"]);
    }

    nodes.launch(2);
    let said = nodes.eventually(2, "", &["get", "k"]);
    assert!(said.contains("after"), "{said}");
}

#[test]
fn peers_may_show_certificates_that_are_good_for_no_host_if_all_are_told_not_to_look() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    authority.sign(dir.path(), "node");
    authority.sign_for(dir.path(), "calling", &["peers.example"]);
    let flags = [
        "--peer-cert-file=node.crt",
        "--peer-key-file=node.key",
        "--peer-client-cert-file=calling.crt",
        "--peer-client-key-file=calling.key",
        "--peer-trusted-ca-file=ca.pem",
        "--peer-skip-client-san-verification",
    ];
    let nodes = Nodes::start(dir, 2, ("http", "https"), &flags);
    nodes.eventually(0, "", &["put", "k", "v"]);
}

/// Says that it is the member `from`.
fn hello(cluster: u64, from: NodeId, to: NodeId) -> Vec<u8> {
    let mut body = b"QUORATE\x01".to_vec();
    [cluster, from.0, to.0].iter().for_each(|id| body.extend(id.to_le_bytes()));
    // An empty address, and a feature level that no cluster is beyond.
    [0, u32::MAX].iter().for_each(|number| body.extend(number.to_le_bytes()));
    frames::frame(1, &body)
}

#[tokio::test]
async fn a_clients_certificate_makes_nobody_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    authority.sign(dir.path(), "node");
    authority.sign_for(dir.path(), "ada", &["ada.example"]);
    let flags = [
        ["--cert-file=node.crt", "--key-file=node.key", "--trusted-ca-file=ca.pem"],
        ["--peer-cert-file=node.crt", "--peer-key-file=node.key", "--peer-trusted-ca-file=ca.pem"],
    ];
    let nodes = Nodes::start(dir, 3, ("https", "https"), &flags.concat());
    nodes.eventually(0, "https://", &[&["put", "greeting", "hello"][..], &GOOD].concat());

    let cluster = &nodes.cluster;
    let mut settings = Settings {
        name: "n1".into(),
        listen_peer_urls: vec![cluster.peer_url(NodeIndex(0))],
        initial_cluster: cluster.all().map(|it| format!("{it}={}", cluster.peer_url(it))).collect(),
        initial_cluster_token: cluster.token().into(),
        ..Default::default()
    };
    settings.tls.peer_cert_file = Some(nodes.file("node.crt"));
    settings.tls.peer_key_file = Some(nodes.file("node.key"));
    let config = Config::from_settings(settings).expect("as the nodes have it");
    let id =
        |at: usize| config.members.iter().find(|m| m.name == NodeIndex(at).to_string()).unwrap().id;
    let pair = PairFiles { cert: nodes.file("ada.crt"), key: nodes.file("ada.key") };
    let dialer = Dialer::new(&Caller {
        pair: Some(pair),
        authorities: Authorities::File(nodes.file("ca.pem")),
        allowed: Allowed::default(),
        versions: Versions::default(),
        protocols: &[],
    });
    let dialer = dialer.unwrap();
    for at in 0..3 {
        let other = (at + 1) % 3;
        for said in [
            frames::removal(config.cluster.0, id(other)),
            hello(config.cluster.0, id(other), id(at)),
        ] {
            let address = cluster.peer_address(NodeIndex(at));
            let tcp = TcpStream::connect(address).await.unwrap();
            let mut stream = dialer.connect("127.0.0.1", tcp).await.unwrap();
            stream.write_all(&said).await.unwrap();
            stream.flush().await.unwrap();
            // The end of it is that the node hangs up.
            let mut answer = Vec::new();
            let _ = timeout(WITHIN, stream.read_to_end(&mut answer)).await.expect("it hangs up");
        }
        let words = "its certificate is not good for that member's peer URL";
        crate::logs::await_words(&|| nodes.log(at), words);
    }
    let said = nodes.eventually(0, "https://", &[&["member", "list"][..], &GOOD].concat());
    assert!(cluster.all().all(|node| said.contains(&node.to_string())), "{said}");
    let refused = (0..3).filter(|at| nodes.log(*at).contains("refused to change the members"));
    assert_eq!(refused.count(), 1, "the leader looked into it");
}
