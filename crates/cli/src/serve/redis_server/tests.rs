use std::ffi::OsString;
use std::fs;

use quorate_api_redis::settings::Setting;
use quorate_settings::{Review, Row, Verdict};

use super::arguments;
use super::options::Options;

/// The options of a command line in a directory with these files, without the paths of that directory.
fn judged(words: &[&str], files: &[(&str, &str)]) -> Result<Options, String> {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        fs::write(dir.path().join(name), text).expect("there is room");
    }
    let words: Vec<OsString> = words.iter().map(OsString::from).collect();
    let options = Options::of(arguments::read(&words, dir.path().into())?);
    let dir = options.dir.strip_prefix(dir.path()).expect("it is inside").into();
    Ok(Options { dir, file: None, ..options })
}

/// The same without the findings, or the refusal of a new cluster.
fn options(words: &[&str], files: &[(&str, &str)]) -> Result<Options, String> {
    let (options, mut review) = (judged(words, files)?, Review::default());
    review.include(&options.review);
    review.refusal().map_or(Ok(Options { review: Review::default(), ..options }), Err)
}

#[test]
fn a_file_as_people_write_it_gives_the_same_as_a_clean_one() {
    let clean = "port 7000\nbind 127.0.0.1 -::1\nmaxmemory 100663296\nmaxmemory-policy allkeys-lru\nsave 60 1\ndir data\nrequirepass 'a \"b'\n";
    let messy = "\u{feff}# Bob's \"cache\r\n\r\n\tPORT 1\r\nBind \"127.0.0.1 -::1\"  \r\nINCLUDE 'more *.conf'\r\nDir \"d\\x61ta\"";
    let more = "\u{feff}Port '7000'\r\nMaxMemory 96MB\r\nmaxmemory-policy \"ALLKEYS-LRU\"\r\nSAVE 60 1\r\nRequirePass \"a \\\"b\"\r\n";
    let clean = options(&["a.conf"], &[("a.conf", clean)]).expect("it is right");
    assert_eq!((clean.port, clean.settings["maxmemory"]), (7000, Setting::MemoryLimit(96 << 20)));
    assert_eq!(
        options(&["a.conf"], &[("a.conf", messy), ("more 1.conf", more)]).as_ref(),
        Ok(&clean)
    );
    let flags = [
        "a.conf",
        "--PORT",
        "7000",
        "--bind",
        "127.0.0.1",
        "-::1",
        "--maxmemory 96mb",
        "--maxmemory-policy",
        "allkeys-lru",
        "--save",
        "--save",
        "60 1",
        "--dir",
        "data",
        "--requirepass",
        "a \"b",
    ];
    assert_eq!(options(&flags, &[("a.conf", "port 1")]), Ok(clean));
}

#[test]
fn only_values_without_effect_are_listed() {
    let text = "appendonly no\nappendonly YES\nsave \"\"\nappendfsync everysec\nhz 10\nhz 20\nreplicaof no one\ndatabases 16";
    let review = judged(&["a.conf"], &[("a.conf", text)]).expect("it is right").review;
    let ignored = review
        .findings()
        .iter()
        .filter(|it| it.verdict == Verdict::Harmless && it.reason != Row::NEUTRAL);
    assert_eq!(Vec::from_iter(ignored.map(|it| &it.origin.name)), ["appendfsync", "hz"]);
}

#[test]
fn only_the_last_value_of_an_unsafe_setting_counts() {
    let with = |file, flag| options(&["a.conf", "--cluster-enabled", flag], &[("a.conf", file)]);
    assert!(with("cluster-enabled yes", "no").is_ok());
    assert!(with("cluster-enabled no", "yes").is_err());
    assert!(options(&["a.conf", "--databases", "16"], &[("a.conf", "databases 999")]).is_ok());
}

#[test]
fn what_is_wrong_or_unsafe_is_refused_by_name_and_without_its_value() {
    for (line, said) in [
        ("requirepas secret", "line 1: requirepas: neither Redis nor Valkey"),
        ("requirepass=secret", "line 1: requirepass: write a space"),
        ("rename-command CONFIGG secret", "rename-command: no such command"),
        ("databases 0", "databases: argument must be between 1 and"),
        ("REPLICAOF secret 6379", "replicaof: this server cannot"),
        ("cluster-enabled yes", "cluster-enabled: this server cannot"),
        ("tls-key-file-pass secret", "tls-key-file-pass: the key must not"),
        ("databases 257", "databases: there are at most 256"),
        ("proto-max-bulk-len 1gb", "proto-max-bulk-len: a value has at most"),
        ("locale-collate secret", "locale-collate: SORT ALPHA"),
        ("port 65536", "port: argument must be between 0 and 65535"),
        ("port 1 # secret", "a comment needs a line of its own"),
        ("maxmemory 1.5gb", "maxmemory: argument must be a memory value"),
        ("tls-protocols TLSv1", "only TLSv1.2 and TLSv1.3"),
        ("hz", "hz: wrong number of arguments"),
    ] {
        let error = options(&["a.conf"], &[("a.conf", line)]).expect_err(line);
        assert!(error.contains(said) && !error.contains("secret"), "{error}");
    }
    // An empty variable in a compose file.
    let error = options(&["--requirepass", "--appendonly", "yes"], &[]).expect_err("no password");
    assert_eq!(error, "--requirepass: wrong number of arguments");
}
