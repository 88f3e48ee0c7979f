use quorate_settings::{Review, Verdict};

use super::*;

fn value(file: &[u8], name: &str) -> String {
    let mut properties = file::parse("server.properties", file).unwrap();
    let value = properties.take(name).unwrap().value;
    assert!(properties.is_empty());
    value
}

#[test]
fn a_file_is_read_as_people_write_it() {
    for text in [
        "a.b=-1",
        "\u{feff}a.b = -1 \r\n",
        "# a comment is not continued \\\r\ta.b: -1\r",
        "! other\n; comments\n   \na.b\u{a0}-1\n",
        "a.b=\"-1\"  # no limit",
        "a.b=7\na.b='-1'",
        "a.b=-\\ \r\n   1\\",
        "a.b=\\u002d1",
    ] {
        assert_eq!(value(text.as_bytes(), "a.b"), "-1", "{text:?}");
        let wide: Vec<u8> =
            [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        assert_eq!(value(&wide, "a.b"), "-1", "{text:?}");
    }
    assert_eq!(value(b"broker.rack=K\xf6ln", "broker.rack"), "Köln");
    assert_eq!(value(br"listeners=A\://\:1", "listeners"), "A://:1");
    assert_eq!(value(br"ssl.key.password='a #b'\\", "ssl.key.password"), r"'a #b'\");
    assert!(file::parse("f", b"a\0=\0").is_err());
}

#[test]
fn an_error_names_the_line() {
    let property = file::parse("f", b"a=\\\r\n1\r\n\r\nb=2").unwrap().take("b").unwrap();
    assert_eq!(property.refuse("no").to_string(), "f, line 4: b: no");
}

#[test]
fn the_variables_of_each_image_win_over_the_file() {
    let mut properties = file::parse("f", b"a.b=file\nc=file").unwrap();
    for (name, value) in [
        ("KAFKA_CFG_A_B", "\"bitnami\"\r"),
        ("KAFKA_A_B", "apache"),
        ("KAFKA_C", ""),
        ("KAFKA_SASL__SSL_SHA___256", "spelled"),
    ] {
        properties.add_variable(name, value);
    }
    let values = ["a.b", "c", "sasl_ssl.sha-256"].map(|name| properties.take(name).unwrap().value);
    assert_eq!(values, ["bitnami", "file", "spelled"]);
}

#[test]
fn only_settings_are_reported_and_without_their_values() {
    let mut properties = Properties::default();
    for name in
        "PORT PORT_9092_TCP_ADDR UI_PORT UI_PORT_80_TCP UI_SERVICE_HOST SERVICE_PORT HEAP_OPTS TYPO"
            .split(' ')
    {
        properties.add_variable(&format!("KAFKA_{name}"), "tcp://127.0.0.1:9092");
    }
    let mut review = Review::default();
    properties.judge(&properties, &mut review);
    let findings = Vec::from_iter(review.findings().iter().map(ToString::to_string));
    assert_eq!(findings, ["KAFKA_TYPO: Kafka 4.4 has no such setting"]);
}

#[test]
fn a_verdict_follows_the_value_also_behind_the_prefix_of_a_listener() {
    for (name, harmless, refused) in [
        ("log.cleaner.enable", "TRUE", "false"),
        ("max.connections.per.ip", "100", "0"),
        ("max.connections.per.ip.overrides", "a:1,[::1]:5", "a:1,b:0"),
        ("producer.id.expiration.ms", "1000", "86400001"),
        ("socket.request.max.bytes", "104857600", "1000"),
        ("group.coordinator.rebalance.protocols", "consumer, classic", "classic"),
        ("listener.name.sasl_ssl.scram-sha-256.connections.max.reauth.ms", "0", "1"),
        ("listener.name.outside.principal.builder.class", "", "com.example.Names"),
    ] {
        let verdicts = [harmless, refused].map(|value| {
            let properties = file::parse("f", format!("{name}={value}").as_bytes()).unwrap();
            let mut review = Review::default();
            properties.judge(&properties, &mut review);
            review.findings()[0].verdict
        });
        assert_eq!(verdicts, [Verdict::Harmless, Verdict::Refused], "{name}");
    }
}

#[test]
fn the_table_has_each_name_once_and_as_a_variable_spells_it() {
    let mut names = Vec::from_iter(verdicts::TABLE.rows().iter().map(|it| it.name));
    names.sort_unstable();
    assert_eq!(names.windows(2).find(|it| it[0] == it[1]), None);
    assert_eq!(names.iter().find(|it| key(it) != **it || !is_setting(it, "")), None);
}
