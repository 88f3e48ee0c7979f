//! `tests/stores/make.sh` has written the stores.

use super::*;

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn joined(pem: &[u8]) -> String {
    str::from_utf8(pem).unwrap().replace('\n', "")
}

#[test]
fn each_tool_s_store_gives_the_key_and_its_chain() {
    let expected = joined(&["broker.key", "broker.pem", "ca.pem"].map(file).concat());
    for (name, password, key_password) in [
        ("openssl-3.p12", Some("store-pw"), None),
        ("openssl-1.1.p12", Some("store-pw"), None),
        ("aes-128.p12", Some("pässwort"), None),
        ("unprotected.p12", None, None),
        ("java-17.p12", Some("store-pw"), None),
        ("java-8.p12", Some("store-pw"), None),
        ("java.jks", Some("store-pw"), Some("key-pw")),
        ("encrypted.pem", None, Some("key-pw")),
    ] {
        assert_eq!(joined(&pair(file(name), password, key_password).unwrap()), expected, "{name}");
    }
}

#[test]
fn a_store_trusts_its_entries_but_not_the_chain_of_its_key() {
    for (name, password, trusted) in [
        ("trust.p12", Some("trust-pw"), "ca.pem"),
        ("trust.jks", Some("trust-pw"), "ca.pem"),
        ("trust.jks", None, "ca.pem"),
        ("java.jks", Some("store-pw"), "broker.pem"),
        ("openssl-3.p12", Some("store-pw"), "broker.pem"),
    ] {
        assert_eq!(
            joined(&authorities(file(name), password).unwrap()),
            joined(&file(trusted)),
            "{name}"
        );
    }
}

#[test]
fn an_error_says_what_is_wrong() {
    for (name, password, key_password, words) in [
        ("openssl-3.p12", Some("other"), None, "store's password"),
        ("openssl-1.1.p12", None, None, "store's password"),
        ("java.jks", Some("other"), Some("key-pw"), "store's password"),
        ("java.jks", Some("store-pw"), None, "key's password"),
        ("openssl-3.p12", Some("store-pw"), Some("other"), "key's password"),
        ("encrypted.pem", None, None, "key's password"),
        ("camellia.p12", Some("store-pw"), None, "algorithm 1.2.392.200011.61.1.1.1.4 "),
        ("trust.jks", Some("trust-pw"), None, "no private key"),
    ] {
        let error = pair(file(name), password, key_password).unwrap_err();
        assert!(error.contains(words), "{name}: {error}");
    }
}

#[test]
fn a_store_that_is_cut_off_is_refused_and_no_changed_byte_causes_a_panic() {
    for whole in [file("unprotected.p12"), file("java.jks")] {
        for at in 0..whole.len() {
            assert!(open(&whole[..at], None, Some("key-pw")).is_err(), "{at}");
            for change in [0x01, 0x80] {
                let mut changed = whole.clone();
                changed[at] ^= change;
                drop(open(&changed, None, Some("key-pw")));
            }
        }
    }
}
