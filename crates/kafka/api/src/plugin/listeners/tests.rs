use quorate_frontend::flags::defaults;

use super::*;

/// The listeners for words of the form `NAME=VALUE`: flags without `--kafka-`, and variables without `KAFKA_`.
fn listeners(words: &str) -> Result<Vec<ListenerConfig>, String> {
    let (mut flags, mut properties) =
        (KafkaFlags { kafka: true, ..defaults() }, Properties::default());
    for (name, value) in words.split(' ').filter_map(|it| it.split_once('=')) {
        match name {
            "listen" => flags.kafka_listen = Some(value.into()),
            "advertise" => flags.kafka_advertise = Some(value.into()),
            "protocols" => flags.kafka_protocols = Some(value.into()),
            "port-offset" => flags.kafka_port_offset = value.parse().unwrap(),
            _ => properties.add_variable(&format!("KAFKA_{name}"), value),
        }
    }
    let listen = [Listener { address: "0.0.0.0:2379".parse().unwrap(), is_tls: false }];
    let urls = ["http://db:2379".to_owned()];
    let clients = ClientPorts { listen: &listen, urls: &urls, tls: None };
    read(&flags, &mut properties, clients, &mut Review::default(), &mut Vec::new())
        .map_err(|error| error.to_string())
}

#[test]
fn the_advertised_address_follows_the_listener_unless_it_is_given() {
    for (words, expected) in [
        ("", "/0.0.0.0:9092/db:9092"),
        ("listen=[::1]:7", "/[::1]:7/[::1]:7"),
        ("advertise=gate:1", "/0.0.0.0:9092/gate:1"),
        (
            "listen=localhost:7 LISTENERS=SSL://:1 ADVERTISED_LISTENERS=SSL://a:1",
            "/127.0.0.1:7/127.0.0.1:7",
        ),
        ("ADVERTISED_LISTENERS=PLAINTEXT://gate:1", "PLAINTEXT/0.0.0.0:9092/gate:1"),
        ("LISTENERS=CONTROLLER://:2,plaintext://localhost:1,", "PLAINTEXT/127.0.0.1:1/localhost:1"),
        ("LISTENERS=PLAINTEXT://:1,Q://:2 CONTROLLER_LISTENER_NAMES=Q", "PLAINTEXT/0.0.0.0:1/db:1"),
        (
            "listen=A://:1,B://:2 advertise=B://b:3,A://:4 protocols=a:plaintext,B:PLAINTEXT",
            "A/0.0.0.0:1/db:4 B/0.0.0.0:2/b:3",
        ),
        (
            "ADVERTISED_LISTENERS=A://a:1,\nB://b:2 protocols=A:PLAINTEXT,B:PLAINTEXT",
            "A/0.0.0.0:1/a:1 B/0.0.0.0:2/b:2",
        ),
    ] {
        let show = |it: &ListenerConfig| {
            format!("{}/{}/{}", it.rules.name, it.listen[0].address, it.advertised.authority())
        };
        assert_eq!(Vec::from_iter(listeners(words).unwrap().iter().map(show)).join(" "), expected);
    }
}

#[test]
fn a_listener_that_cannot_work_is_refused_with_its_flag_or_variable() {
    for (words, culprit) in [
        ("listen=db.example:9092", "--kafka-listen"),
        ("listen=127.0.0.1:1,127.0.0.1:2", "--kafka-listen"),
        ("advertise=0.0.0.0:9092", "--kafka-advertise"),
        ("listen=PLAINTEXT://:1 advertise=OTHER://a:1", "--kafka-advertise"),
        ("port-offset=65000", "--kafka-port-offset"),
        ("LISTENERS=INSIDE://:1", "KAFKA_LISTENERS"),
        ("LISTENERS=CONTROLLER://:1", "KAFKA_LISTENERS"),
        ("LISTENERS=PLAINTEXT://:1,plaintext://:2", "KAFKA_LISTENERS"),
        ("LISTENERS=SSL://:1", "KAFKA_LISTENERS"),
        (
            "LISTENERS=SSL://:1 SSL_KEYSTORE_LOCATION=a SSL_KEYSTORE_TYPE=JCEKS",
            "KAFKA_SSL_KEYSTORE_TYPE",
        ),
        (
            "LISTENERS=SSL://:1 SSL_KEYSTORE_LOCATION=a SSL_CLIENT_AUTH=required",
            "KAFKA_SSL_CLIENT_AUTH",
        ),
        ("LISTENERS=SASL_PLAINTEXT://:1 SASL_ENABLED_MECHANISMS=GSSAPI", "KAFKA_SASL_ENABLED"),
    ] {
        assert!(listeners(words).unwrap_err().starts_with(culprit), "{words}");
    }
}

#[test]
fn a_bad_security_setting_stops_a_new_cluster_and_waits_in_an_earlier_one() {
    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    const JAAS: &str = "LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG";
    for (name, value) in [
        ("AUTHORIZER_CLASS_NAME", "com.example.Authorizer".into()),
        ("SUPER_USERS", "User:ann;bob".into()),
        ("ALLOW_EVERYONE_IF_NO_ACL_FOUND", "yes".into()),
        ("CLIENT_USERS", "ann".into()),
        ("OPTS", "-Xmx1g -Djava.security.auth.login.config=missing.conf".into()),
        (JAAS, "com.example.Module required user_ann=\"hidden\";".into()),
        (JAAS, format!("{PLAIN} user_ann=\"hidden;")),
        (JAAS, format!("{PLAIN} user_ann=\"${{hidden}}\";")),
    ] {
        for is_waiting in [false, true] {
            let (mut properties, mut review) = (Properties::default(), Review::new(is_waiting));
            properties.add_variable(
                "KAFKA_AUTHORIZER_CLASS_NAME",
                "kafka.security.authorizer.AclAuthorizer",
            );
            properties.add_variable(&format!("KAFKA_{name}"), &value);
            let mut all = listeners("LISTENERS=SASL_PLAINTEXT://:1").unwrap();
            users::take(&mut all, &mut properties, &mut review);
            let authorizer = authorizer::take(&mut properties, &mut review);
            assert!(all[0].rules.users.0.is_empty() && (authorizer.is_none() || !is_waiting));
            let refusal = review.refusal().unwrap_or_default();
            assert_eq!(refusal.starts_with(&format!("KAFKA_{name}: ")), !is_waiting, "{value}");
            assert!(!refusal.contains("hidden"));
        }
    }
}

#[test]
fn an_ssl_listener_of_bitnami_does_not_drop_its_default_demand_for_certificates() {
    let flags = KafkaFlags { kafka: true, ..defaults() };
    for choice in ["KAFKA_OTHER", "KAFKA_TLS_CLIENT_AUTH", "KAFKA_CFG_SSL_CLIENT_AUTH"] {
        let (mut properties, mut review) = (Properties::default(), Review::default());
        properties.add_variable("KAFKA_CFG_LISTENERS", "SSL://127.0.0.1:1");
        properties.add_variable("KAFKA_CFG_SSL_KEYSTORE_LOCATION", "a");
        properties.add_variable(choice, "none");
        read(&flags, &mut properties, ClientPorts::default(), &mut review, &mut Vec::new())
            .unwrap();
        assert_eq!(review.refusal().is_some(), choice == "KAFKA_OTHER");
    }
}

#[test]
fn a_setting_with_the_name_of_a_listener_holds_only_there() {
    let words = "LISTENERS=SSL://:1,SASL_SSL://:2 SSL_KEYSTORE_LOCATION=a SSL_TRUSTSTORE_LOCATION=ca SSL_CLIENT_AUTH=required \
        LISTENER_NAME_SASL__SSL_SSL_KEYSTORE_LOCATION=b";
    for (listener, (key, has_sasl)) in
        listeners(words).unwrap().into_iter().zip([("a", false), ("b", true)])
    {
        let port = listener.tls.own.unwrap().port;
        assert_eq!(port.pair.key.to_str(), Some(key));
        assert_eq!((listener.rules.demands_sasl, port.demands_certificate), (has_sasl, !has_sasl));
    }
}
