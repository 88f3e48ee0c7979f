use super::*;

const THREE: &str = "CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093,3@c:9093";

fn url(text: &str) -> HttpUrl {
    text.parse().unwrap()
}

/// The folders of these tests exist only here.
fn data_in(folder: &Path) -> Option<NodeData> {
    match folder.to_str()? {
        "/absent/alone" => Some(NodeData::Alone(url("http://127.0.0.1:2380"))),
        "/absent/member" | "/absent/used/quorate" | "/absent/too" => Some(NodeData::Member),
        _ => None,
    }
}

/// The shape for words of the form `NAME=VALUE`: flags in lower case, and variables without `KAFKA_`.
fn shape(words: &str) -> Result<Shape, String> {
    let listen_peer = [url("http://127.0.0.1:2380")];
    let mut flags = NodeFlags {
        data_dir: Path::new("/absent/default"),
        data_dir_source: DataDirSource::Default,
        members: None,
        listen_peer: &listen_peer,
        is_listen_peer_default: true,
        advertised_peer: None,
        encrypts_peers: false,
        authenticates_peers: false,
        data_in,
    };
    let (mut properties, mut review) = (Properties::default(), Review::default());
    for (name, value) in words.split_whitespace().filter_map(|it| it.split_once('=')) {
        match name {
            "flag" => {
                (flags.data_dir, flags.data_dir_source) =
                    (Path::new(value), DataDirSource::Operator)
            }
            "image" => {
                (flags.data_dir, flags.data_dir_source) =
                    (Path::new(value), DataDirSource::Variable)
            }
            "members" => flags.members = value.parse().ok(),
            "tls" => (flags.encrypts_peers, flags.authenticates_peers) = (true, value == "mutual"),
            "waits" => review = Review::new(true),
            _ => properties.add_variable(&format!("KAFKA_{name}"), value),
        }
    }
    let shape = Shape::read(&properties, flags, &mut review);
    review.refusal().map_or(Ok(shape), Err)
}

#[test]
fn a_node_finds_its_place_among_the_controllers() {
    let bootstrap =
        "CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,b:9093 PROCESS_ROLES=controller NODE_ID=2";
    for (words, expected) in [
        (format!("{THREE} NODE_ID=2"), "node-2 Initial http://b:9093 0.0.0.0:9093 2"),
        (format!("{THREE} NODE_ID=2 LISTENERS=CONTROLLER://10.0.0.2:7"), "node-2 Initial http://b:9093 10.0.0.2:7 2"),
        (format!("{THREE} NODE_ID=1 tls=auto"), "node-1 Initial https://a:9093 0.0.0.0:9093 2"),
        (
            format!("{THREE} NODE_ID=0 PROCESS_ROLES=broker INTER_BROKER_LISTENER_NAME=in ADVERTISED_LISTENERS=OUT://x:1,IN://d:2"),
            "node-0 DataNode http://d:2380 0.0.0.0:2380 3",
        ),
        (
            "CONTROLLER_QUORUM_VOTERS=1@localhost:9093 NODE_ID=1 LISTENERS=CONTROLLER://:9093".into(),
            "node-1 Initial http://localhost:9093 127.0.0.1:9093 0",
        ),
        (
            "CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=localhost:9093 PROCESS_ROLES=broker,controller NODE_ID=1 LISTENERS=CONTROLLER://:9093".into(),
            "node-1 Initial http://localhost:9093 127.0.0.1:9093 0",
        ),
        (format!("{bootstrap} ADVERTISED_LISTENERS=CONTROLLER://b:9093"), "node-2 Initial http://b:9093 0.0.0.0:9093 1"),
        (
            format!("{bootstrap} ADVERTISED_LISTENERS=CONTROLLER://c:7 CONTROLLER_QUORUM_AUTO_JOIN_ENABLE=true"),
            "node-2 Voter http://c:7 0.0.0.0:7 2",
        ),
        (format!("{bootstrap} INITIAL_CONTROLLERS=1@a:9093:x,2@b:9093:y"), "node-2 Initial http://b:9093 0.0.0.0:9093 1"),
    ] {
        let Quorum { name, seat, url, listen, others, .. } = shape(&words).unwrap().quorum.unwrap();
        assert_eq!(format!("{name} {seat:?} {url} {} {}", listen[0].authority(), others.len()), expected, "{words}");
    }
}

#[test]
fn settings_that_could_split_a_cluster_or_open_it_are_refused() {
    let secured = "NODE_ID=1 LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SSL";
    for (words, reason) in [
        (THREE.into(), "its node.id"),
        (format!("{THREE} NODE_ID=4 PROCESS_ROLES=controller"), "lacks the node.id"),
        (format!("{THREE} NODE_ID=1 PROCESS_ROLES=broker"), "has no controller"),
        (format!("{THREE} NODE_ID=1 BROKER_ID=2"), "differs"),
        (format!("{THREE},3@d:1 NODE_ID=1"), "of its own"),
        (format!("{THREE},d:1 NODE_ID=1"), "ID@HOST:PORT"),
        (format!("{THREE} NODE_ID=1 members=1"), "only this node"),
        (format!("{THREE} NODE_ID=1 flag=/absent/alone"), "cannot merge"),
        (format!("{THREE} NODE_ID=1 waits=yes"), "still ignores"),
        (format!("{THREE} {secured} tls=auto"), "--peer-trusted-ca-file"),
        (format!("{THREE} NODE_ID=1 INTER_BROKER_LISTENER_NAME=SSL"), "--peer-auto-tls"),
        ("PROCESS_ROLES=broker NODE_ID=1".into(), "no setting names"),
        ("PROCESS_ROLES=broker,observer".into(), "write broker"),
        ("ZOOKEEPER_CONNECT=z:2181 BROKER_ID=1".into(), "ZooKeeper"),
        ("ZOOKEEPER_CONNECT=z:2181 OFFSETS_TOPIC_REPLICATION_FACTOR=1".into(), "ZooKeeper"),
        (
            "ZOOKEEPER_CONNECT=z:2181 BROKER_ID=0 OFFSETS_TOPIC_REPLICATION_FACTOR=1".into(),
            "ZooKeeper",
        ),
        ("LOG_DIRS=/absent/new flag=/absent/default".into(), "lies outside"),
        ("LOG_DIRS=/absent/new image=/absent/member".into(), "move that folder"),
        ("LOG_DIRS=/absent/used,/absent/too".into(), "name only one"),
    ] {
        let refusal = shape(&words).unwrap_err();
        assert!(refusal.starts_with("KAFKA_") && refusal.contains(reason), "{words}: {refusal}");
    }
    assert!(shape(&format!("{THREE} {secured} tls=mutual")).unwrap().quorum.is_some());
}

#[test]
fn a_member_keeps_its_flags_and_its_data() {
    for words in [
        format!("{THREE} NODE_ID=1 members=3"),
        format!("{THREE} NODE_ID=1 LOG_DIRS=/absent/new image=/absent/alone waits=yes"),
        "CONTROLLER_QUORUM_VOTERS=1@a:9093 NODE_ID=1 flag=/absent/alone".into(),
        "ZOOKEEPER_CONNECT=z:2181 BROKER_ID=1 OFFSETS_TOPIC_REPLICATION_FACTOR=1".into(),
        "LOG_DIRS=/absent/new waits=yes".into(),
        "LOG_DIRS=/absent/new,/absent flag=/absent/default".into(),
        "LOG_DIRS=/tmp/kraft-broker-logs flag=/absent/default".into(),
    ] {
        assert_eq!(shape(&words), Ok(Shape::default()), "{words}");
    }
}

#[test]
fn the_data_lies_in_the_first_log_directory_unless_another_has_it() {
    for (words, expected) in [
        ("LOG_DIRS=/absent/a,/absent/b LOG_DIR=/absent/c", "/absent/a/quorate"),
        ("LOG_DIR=/absent/c METADATA_LOG_DIR=/absent/m image=/absent/default", "/absent/c/quorate"),
        (
            "LOG_DIR=/absent/c METADATA_LOG_DIR=/absent/m PROCESS_ROLES=controller",
            "/absent/m/quorate",
        ),
        ("LOG_DIRS=/absent/a,/absent/used waits=yes", "/absent/used/quorate"),
        ("LOG_DIRS=/absent/member", "/absent/member"),
    ] {
        assert_eq!(shape(words).unwrap().data_dir, Some(expected.into()), "{words}");
    }
}
