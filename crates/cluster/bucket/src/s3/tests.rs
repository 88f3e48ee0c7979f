//! Answers that a real server rarely gives, from a scripted server. Every endpoint of these tests is that server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate_archive::{ObjectStore, StoreError};

use super::{Bucket, Settings};
use crate::Patience;
use crate::store::Store;

const KEYS: &str = "AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret";
const OK: (u16, &str) = (200, "");
const EXISTS: (u16, &str) = (412, "");
/// The server closes the connection without an answer.
const LOST: (u16, &str) = (0, "");

struct Server {
    url: String,
    heads: mpsc::Receiver<String>,
}

impl Server {
    fn answering(answers: &[(u16, &str)]) -> Self {
        let answers =
            Vec::from_iter(answers.iter().map(|&(status, body)| (status, body.to_owned())));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, heads) = mpsc::channel();
        std::thread::spawn(move || {
            for (status, body) in answers {
                let mut stream = BufReader::new(listener.accept().unwrap().0);
                let mut head = String::new();
                while stream.read_line(&mut head).unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                stream
                    .read_exact(&mut vec![0; length.unwrap_or("0").parse::<usize>().unwrap()])
                    .unwrap();
                sender.send(head).unwrap();
                let fields = "connection: close\r\netag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
                let answer = format!(
                    "HTTP/1.1 {status} X\r\n{fields}\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                if status != LOST.0 {
                    stream.get_mut().write_all(answer.as_bytes()).unwrap();
                }
            }
        });
        Self { url, heads }
    }

    fn open(&self, location: &str, assignments: &str) -> Result<Store, StoreError> {
        let mut variables = Settings::new();
        for name in
            ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", "AWS_EC2_METADATA_SERVICE_ENDPOINT"]
        {
            variables.insert(name.into(), self.url.clone());
        }
        for (name, value) in assignments.split(' ').filter_map(|it| it.split_once('=')) {
            variables.insert(name.into(), value.replace("{server}", &self.url));
        }
        let patience = Patience { limit: Duration::from_secs(60), on_wait: |_, _| {} };
        Store::new(Arc::new(Bucket::open(location, &variables)?), patience)
    }

    fn last_head(&self) -> String {
        self.heads.try_iter().last().unwrap()
    }
}

#[tokio::test]
async fn a_conditional_write_whose_answer_was_lost_recognises_its_object() {
    let (probe, mine) = (EXISTS, (200, "mine"));
    let server = Server::answering(&[probe, LOST, EXISTS, mine, (409, ""), EXISTS, mine]);
    let store = server.open("b/p", KEYS).unwrap();
    assert_eq!(store.put_if_absent("a", "mine".into()).await, Ok(()));
    assert_eq!(
        store.put_if_absent("a", "other".into()).await,
        Err(StoreError::AlreadyExists("a".into()))
    );
}

#[tokio::test]
async fn a_server_that_ignores_conditions_gets_no_conditional_write() {
    let server = Server::answering(&[OK; 2]);
    let error = server.open("b/p", KEYS).unwrap().put_if_absent("a", "1".into()).await.unwrap_err();
    assert!(error.to_string().contains("ignores conditional writes"), "{error}");
    assert!(server.last_head().starts_with("PUT /b/p/.probe-"));
}

#[tokio::test]
async fn a_listing_survives_empty_pages_foreign_keys_and_the_order_of_folders() {
    let page = |keys: &str, token: &str| {
        let mut text = "<ListBucketResult>".to_owned();
        for key in keys.split_whitespace() {
            text += &format!(
                "<Contents><Key>p/{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            );
        }
        format!("{text}<NextContinuationToken>{token}</NextContinuationToken></ListBucketResult>")
    };
    let pages =
        [page("", "1"), page("a/1/x", "2"), page("a/1.x a/20", "3"), page("a/20 a/3 b", "")];
    let server = Server::answering(&pages.each_ref().map(|page| (200, page.as_str())));
    let listed = server.open("b/p", KEYS).unwrap().list_all("a", None).await.unwrap();
    assert_eq!(
        Vec::from_iter(listed.into_iter().map(|it| it.name)),
        ["a/1.x", "a/1/x", "a/20", "a/3"]
    );
    assert!(server.last_head().contains("continuation-token=3"));

    // Without a token, a listing begins early enough for a server that sorts each folder.
    let server = Server::answering(&[(200, pages[3].as_str())]);
    let listed = server.open("b/p", KEYS).unwrap().list_all("a", Some("a/20")).await.unwrap();
    assert_eq!(Vec::from_iter(listed.into_iter().map(|it| it.name)), ["a/3"]);
    assert!(server.last_head().contains("start-after=p%2Fa%2F2 "));
}

#[tokio::test]
async fn an_error_names_its_cause_and_no_secret() {
    for (status, code, cause) in [
        (404, "NoSuchKey", "the object a is missing"),
        (404, "NoSuchBucket", "NoSuchBucket; check the bucket"),
        (403, "SignatureDoesNotMatch", "check the AWS credentials"),
        (400, "ExpiredToken", "denied"),
        (301, "PermanentRedirect", "region"),
    ] {
        let body = format!("<Error><Code>{code}</Code><Token>secret</Token></Error>");
        let server = Server::answering(&[(status, body.as_str())]);
        let error = server.open("b", KEYS).unwrap().get("a").await.unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }
    for (location, variables, cause) in [
        ("key:secret@b", KEYS, "no credentials"),
        ("b?password=secret", KEYS, "only the parameters"),
        ("b?endpoint=127.0.0.1", KEYS, "endpoint"),
        ("b", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ACCESS_KEY_ID is not set"),
        ("b", "AWS_PROFILE=missing", "AWS_PROFILE"),
        ("b", "AWS_EC2_METADATA_DISABLED=true", "no credentials"),
    ] {
        let error = Server::answering(&[]).open(location, variables).err().unwrap().to_string();
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn each_source_of_credentials_signs_a_request() {
    let folder = tempfile::tempdir().unwrap();
    let profiles = "[profile shop]\naws_access_key_id = key\naws_secret_access_key=s\n[default]\naws_access_key_id=other";
    std::fs::write(folder.path().join("config"), profiles).unwrap();
    std::fs::write(folder.path().join("token"), "token").unwrap();
    let json = r#"{"AccessKeyId":"key","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let xml = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>key</AccessKeyId><SessionToken>t</SessionToken>\
               <SecretAccessKey>s</SecretAccessKey><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials>\
               </AssumeRoleWithWebIdentityResult></R>";
    for (variables, answers) in [
        (KEYS, vec![OK]),
        ("AWS_PROFILE=shop AWS_CONFIG_FILE=~/config", vec![OK]),
        ("AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE=~/token", vec![(200, xml), OK]),
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI={server} AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=~/token",
            vec![(200, json), OK],
        ),
        ("", vec![(200, "token"), (200, "role"), (200, json), OK]),
    ] {
        let server = Server::answering(&answers);
        let store =
            server.open("b?region=north", &variables.replace('~', folder.path().to_str().unwrap()));
        assert_eq!(store.unwrap().put("a", "1".into()).await, Ok(()), "{variables}");
        let head = server.last_head();
        assert!(head.contains("Credential=key/") && head.contains("/north/s3/"), "{head}");
    }
}

#[tokio::test]
async fn a_request_outlasts_throttling_and_resets() {
    let server = Server::answering(&[(503, ""), (429, ""), LOST, (503, ""), LOST, (200, "1")]);
    assert_eq!(server.open("b", KEYS).unwrap().get("a").await, Ok("1".into()));
}

#[tokio::test]
async fn writes_carry_a_checksum_unless_the_server_refuses_it() {
    let server = Server::answering(&[OK, (501, ""), OK, OK, (400, ""), OK]);
    let store = server.open("b", KEYS).unwrap();
    for _ in 0..4 {
        assert_eq!(store.put("a", "1".into()).await, Ok(()));
    }
    let header = "x-amz-checksum-sha256: a4ayc/80/OGda4BO/1o/V0etpOqiLx1JwB5S3beHW0s=";
    let has_checksum = Vec::from_iter(server.heads.try_iter().map(|it| it.contains(header)));
    assert_eq!(has_checksum, [true, true, false, false, false, true]);
}

#[tokio::test]
async fn a_proxy_gets_the_requests_for_the_store_and_none_for_metadata() {
    let json = r#"{"AccessKeyId":"key","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let token = tempfile::NamedTempFile::new().unwrap();
    let of_pod = format!(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI={{server}} AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={}",
        token.path().display()
    );
    for (variables, metadata) in
        [("", vec![(200, "token"), (200, "role"), (200, json)]), (&of_pod, vec![(200, json)])]
    {
        let (server, proxy) = (Server::answering(&metadata), Server::answering(&[(200, "1")]));
        let with_login = proxy.url.replace("//", "//user:p%40ss@");
        // Only the proxy gets this name.
        let all = format!("{variables} HTTP_PROXY={with_login} AWS_ENDPOINT_URL=http://store.test");
        let store = server.open("b", &all).unwrap();
        assert_eq!(store.get("a").await, Ok("1".into()));
        let head = proxy.last_head();
        assert!(head.starts_with("GET http://store.test/b/a "), "{head}");
        assert!(head.contains("proxy-authorization: Basic dXNlcjpwQHNz"), "{head}");
        assert_eq!(server.heads.try_iter().count(), metadata.len());
    }
}
