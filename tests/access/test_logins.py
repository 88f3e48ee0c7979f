"""Logins by client certificate and by OpenID token on every API, and the delay after a failed login."""

import json
import ssl
import subprocess
import time
import urllib.request
from contextlib import closing

import pytest
from clusters import http
from kafka_connection import SECRET, WITHIN_S, Connection
from kafka_programs import HERE, JAVA_OPTIONS, java, python_clients
from openid_provider import Provider
from restoring import at, run
from wire import Status

OK, REFUSED = Status("OK"), 58
ROOT = ("--user", f"root:{SECRET}")
KEY = {"key": "YQ=="}
BEARER = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}
RULES = r"RULE:^CN=app-(\w+),O=Example$/$1/L,DEFAULT"


@pytest.fixture
def provider(cluster):
    return cluster.cleanup.enter_context(closing(Provider(cluster.directory)))


def start(cluster, *flags):
    """The user shop may use the key `a` and the topic orders. One certificate of that user may also see the topic legacy."""
    (node,) = cluster.start_kafka(1, ("--redis", "--consul", "--bcrypt-cost", "4", *flags))
    for topic in "orders", "legacy", "salaries":
        run(cluster, "topic", "create", topic, "-b", broker(node))
    run(cluster, "acl", "add", "CN=shop,O=Example", "--allow", "read", "--topic", "legacy", "-b", broker(node))
    grant = "grant shop --etcd a --redis a --topic orders --service web --subject 4711 --certificate CN=web-1,O=Example"
    grant += " --subject shop --certificate shop"
    for words in (
        f"user add root:{SECRET}",
        "user grant-role root root",
        "user add shop --no-password",
        grant,
        "auth enable",
    ):
        run(cluster, *words.split(), *at(node))
    return node


def make_certificates(cluster):
    for name in "ca", "server", "root", "shop", "web-1", "app-SHOP", "stranger":
        words = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=Example/CN={name}"
        words += f" -addext subjectAltName=IP:127.0.0.1 -out {name}.crt -keyout {name}.key"
        if name != "ca":
            words += " -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
        subprocess.run(words.split(), cwd=cluster.directory, check=True, capture_output=True)


def start_with_certificates(cluster):
    node = start(cluster)
    make_certificates(cluster)
    node.stop()
    node.arguments += ["--client-cert-auth", "--client-cert-user-rules", RULES]
    node.flags |= dict(zip(("--trusted-ca-file", "--cert-file", "--key-file"), files(cluster, "server"), strict=True))
    node.flags["--listen-client-urls"] = node.flags["--advertise-client-urls"] = f"https://127.0.0.1:{node.port}"
    node.start()
    cluster.until("the node serves", lambda: node.command("user", "list", *shown(cluster, "root")))
    cluster.status(*shown(cluster, "root"))
    return node


def files(cluster, name):
    return [str(cluster.directory / it) for it in ("ca.crt", f"{name}.crt", f"{name}.key")]


def shown(cluster, name):
    return [f"--{flag}={file}" for flag, file in zip(("cacert", "cert", "key"), files(cluster, name), strict=True)]


def redis_with(cluster, name):
    authority, *pair = files(cluster, name)
    context, connection = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), cluster.connect()
    context.load_verify_locations(authority)
    context.load_cert_chain(*pair)
    connection.file.close()
    connection.socket = context.wrap_socket(connection.socket, server_hostname="127.0.0.1")
    connection.file = connection.socket.makefile("rb")
    return connection


def broker(node):
    return f"127.0.0.1:{node.kafka_port}"


def kafka(cluster):
    return cluster.cleanup.enter_context(closing(Connection(cluster.nodes[0].kafka_port)))


def bearer(connection, token):
    assert connection.ask("SaslHandshake", 1, Mechanism="OAUTHBEARER")["ErrorCode"] == 0
    return connection.ask("SaslAuthenticate", 2, AuthBytes=f"n,,\1auth=Bearer {token}\1\1".encode())


def status(node, path, body, token):
    return http(node, path, None if body is None else json.dumps(body).encode(), {"Authorization": f"Bearer {token}"})[
        0
    ]


def password_logins(cluster, name, password):
    body = json.dumps({"name": name, "password": password}).encode()
    yield http(cluster.nodes[0], "/v3/auth/authenticate", body)[0] == 200
    yield cluster.connect().ask("AUTH", name, password) == OK
    yield kafka(cluster).log_in(name, password) == 0


def token_logins(cluster, token):
    yield from password_logins(cluster, "default", token)
    yield bearer(kafka(cluster), token)["ErrorCode"] == 0
    for path, body in ("/v3/kv/range", KEY), ("/console/api/report", {}), ("/v1/health/service/web", None):
        yield status(cluster.nodes[0], path, body, token) == 200


def librdkafka_topics(node, settings):
    command = [
        python_clients(),
        HERE / "applications/login_app.py",
        json.dumps(settings | {"bootstrap.servers": broker(node)}),
    ]
    return subprocess.check_output(command, text=True, timeout=WITHIN_S).split()


def java_topics(cluster, settings, *options):
    file = cluster.directory / "client.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    words = "--bootstrap-server", broker(cluster.nodes[0]), "--command-config", str(file), "--list"
    command = java("org.apache.kafka.tools.TopicCommand", *words, options=(*JAVA_OPTIONS, *options))
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=WITHIN_S, check=False).stdout


def test_a_token_logs_in_on_every_api_until_its_user_is_deleted(cluster, provider):
    node, token, file = start(cluster, *provider.flags), provider.token(), cluster.directory / "token"
    assert all(token_logins(cluster, token))
    assert all(token_logins(cluster, provider.token("4711")))
    assert not any(password_logins(cluster, "root", token))
    assert status(node, "/v3/kv/range", {"key": "Yg=="}, token) == 403
    others = provider.token("root"), provider.token("stranger"), provider.token(exp=None), provider.token(nbf=2**40)
    for wrong in *provider.wrong_tokens().values(), *others:
        assert status(node, "/v3/kv/range", KEY, wrong) == 401
    assert librdkafka_topics(node, BEARER | {"token": token}) == ["orders"]
    file.write_text(f"{token}\n")
    run(cluster, "get", "a", "--oidc-token-file", file, *at(node))
    assert "orders" in run(cluster, "topic", "list", "--oidc-token-file", file, "-b", broker(node)).stdout

    provider.rotate("second")
    rotated, redis, producer = provider.token(), cluster.connect(), kafka(cluster)
    assert redis.ask("AUTH", rotated) == OK
    assert bearer(producer, rotated)["ErrorCode"] == 0
    assert status(node, "/v3/kv/range", KEY, token) == 401
    run(cluster, "user", "delete", "shop", *ROOT, *at(node))
    for read in redis.read, producer.receive_frame:
        with pytest.raises(ConnectionError):
            read()
    assert not any(token_logins(cluster, rotated))
    assert token not in node.log.read_text()


def test_a_certificate_logs_in_by_its_name_a_rule_or_a_login_name(cluster):
    node = start_with_certificates(cluster)
    for name in "shop", "app-SHOP", "web-1":
        redis = redis_with(cluster, name)
        assert redis.pipeline([("GET", "a"), ("RESET",), ("GET", "a")]) == [None, Status("RESET"), None]
        assert "NOPERM" in redis.ask("GET", "b").text
        run(cluster, "get", "a", *shown(cluster, name), *at(node))
        topics = run(cluster, "topic", "list", *shown(cluster, name), "-b", broker(node)).stdout
        assert [it in topics for it in ("orders", "legacy", "salaries")] == [True, name == "shop", False]
    names = "ssl.ca.location", "ssl.certificate.location", "ssl.key.location"
    settings = {"security.protocol": "SSL", **dict(zip(names, files(cluster, "shop"), strict=True))}
    assert librdkafka_topics(node, settings) == ["legacy", "orders"]
    assert "salaries" in run(cluster, "topic", "list", *shown(cluster, "shop"), *ROOT, "-b", broker(node)).stdout
    stranger = redis_with(cluster, "stranger")
    assert "NOAUTH" in stranger.ask("GET", "a").text
    assert stranger.ask("AUTH", "root", SECRET) == OK

    run(cluster, "revoke", "shop", "--certificate", "CN=web-1,O=Example", *shown(cluster, "root"), *at(node))
    with pytest.raises(ConnectionError):
        redis.read()
    assert node.command("get", "a", *shown(cluster, "web-1")) is None


def test_guesses_are_delayed_on_every_port_and_lock_no_user_out(cluster):
    node = start(cluster)
    began = time.monotonic()
    for guess in range(4):
        assert not any(password_logins(cluster, "root", f"guess{guess}"))
        assert status(node, "/v1/kv/a", None, f"root:guess{guess}") == 403
    assert time.monotonic() - began >= 16 * 0.01
    assert all(password_logins(cluster, "root", SECRET))
    assert node.metric("quorate_login_failures_total") == 16


@pytest.mark.full
def test_wrong_tokens_are_refused_on_every_api(cluster, provider):
    node = start(cluster, *provider.flags)
    for fault, token in provider.wrong_tokens().items():
        assert not any(token_logins(cluster, token)), fault
        assert librdkafka_topics(node, BEARER | {"token": token}) == ["refused"], fault
    provider.rotate("second")
    assert librdkafka_topics(node, BEARER | {"token": provider.token()}) == ["orders"]


@pytest.mark.full
def test_an_expiry_ends_the_connections_that_have_not_renewed_their_login(cluster, provider):
    node = start(cluster, *provider.flags)
    redis, producers = [cluster.connect(), cluster.connect()], [kafka(cluster), kafka(cluster)]
    long, short = provider.token(), provider.token(lifetime_s=30)
    assert all(it.ask("AUTH", short) == OK for it in redis)
    assert all(0 < bearer(it, short)["SessionLifetimeMs"] < 60_000 for it in producers)
    assert redis[1].ask("AUTH", long) == OK
    assert bearer(producers[1], long)["SessionLifetimeMs"] > 60_000
    body = json.dumps({"create_request": KEY}).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{node.port}/v3/watch", body, {"Authorization": short})
    with urllib.request.urlopen(request, timeout=WITHIN_S) as watch:
        assert b"canceled" not in watch.readline()
        assert b"invalid auth token" in watch.readline()
    for read in redis[0].read, producers[0].receive_frame:
        with pytest.raises(ConnectionError):
            read()
    assert redis[1].ask("GET", "a") is None
    assert producers[1].ask("Metadata", 4)["Brokers"]
    assert producers[1].log_in("root") == REFUSED, "a renewal must not change the user"


@pytest.mark.full
def test_keys_come_over_tls_and_outlast_an_outage_of_the_provider(cluster):
    make_certificates(cluster)
    (authority, *pair), context = files(cluster, "server"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*pair)
    provider = cluster.cleanup.enter_context(closing(Provider(cluster.directory, context)))
    node, token = start(cluster, *provider.flags, "--oidc-ca-file", authority), provider.token()
    assert all(token_logins(cluster, token))
    provider.is_down = True
    provider.rotate("second")
    assert status(node, "/v3/kv/range", KEY, provider.token()) == 429
    assert all(token_logins(cluster, token))
    provider.is_down = False
    assert all(token_logins(cluster, provider.token()))


@pytest.mark.full
def test_keys_come_from_a_file_and_the_user_from_another_claim(cluster, provider):
    file = cluster.directory / "keys.json"
    file.write_text(json.dumps(provider.keys))
    node = start(
        cluster, *provider.flags, "--oidc-keys", str(file), "--oidc-user-claim", "azp", "--oidc-keys-refresh", "1s"
    )
    token = provider.token("other", azp="shop")
    assert [status(node, "/v3/kv/range", KEY, it) for it in (token, provider.token())] == [200, 401]
    file.write_text('{"keys": []}')
    cluster.until("the withdrawn key is dropped", lambda: status(node, "/v3/kv/range", KEY, token) == 401)


@pytest.mark.full
def test_the_java_client_logs_in_by_token(cluster, provider):
    start(cluster, *provider.flags)

    def topics(fault=""):
        package, url = "org.apache.kafka.common.security.oauthbearer", f"{provider.issuer}/token/{fault}"
        settings = {
            "sasl.jaas.config": f'{package}.OAuthBearerLoginModule required clientId="shop" clientSecret="{SECRET}";',
            "sasl.login.callback.handler.class": f"{package}.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url": url,
        }
        return java_topics(cluster, BEARER | settings, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")

    assert topics().split() == ["orders"]
    for fault in provider.wrong_tokens():
        assert "Authentication failed" in topics(fault), fault
    provider.rotate("second")
    assert topics().split() == ["orders"]


@pytest.mark.full
def test_the_java_client_logs_in_by_certificate(cluster):
    start_with_certificates(cluster)
    pair = cluster.directory / "shop.pem"
    pair.write_text("".join((cluster.directory / it).read_text() for it in ("shop.key", "shop.crt")))
    settings = {"security.protocol": "SSL", "ssl.keystore.type": "PEM", "ssl.truststore.type": "PEM"}
    settings |= {"ssl.keystore.location": pair, "ssl.truststore.location": cluster.directory / "ca.crt"}
    assert java_topics(cluster, settings).split() == ["legacy", "orders"]


def test_a_denial_for_a_subject_also_counts_for_feeds_and_in_the_console(cluster):
    node = start_with_certificates(cluster)
    as_root = shown(cluster, "root")
    for words in "shop --allow all", "CN=shop,O=Example --deny all":
        run(cluster, "acl", "add", *words.split(), "--topic", "orders", *as_root, "-b", broker(node))
    for name, is_allowed in ("shop", False), ("web-1", True):
        authority, *pair = files(cluster, name)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(authority)
        context.load_cert_chain(*pair)
        url = f"https://127.0.0.1:{node.port}/console/api/kafka/topics"
        with urllib.request.urlopen(url, b"{}", WITHIN_S, context=context) as page:
            assert (b"orders" in page.read()) == is_allowed
        command = [cluster.binary, "feed", "delete", "orders", *shown(cluster, name), *at(node)]
        error = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False).stderr
        assert ("no feed writes" if is_allowed else "permission denied") in error


@pytest.mark.full
def test_a_wait_for_a_lock_ends_with_its_token(cluster, provider):
    node = start(cluster, *provider.flags)
    long = provider.token()
    for lease in 1, 2:
        assert status(node, "/v3/lease/grant", {"ID": lease, "TTL": 3600}, long) == 200
    assert status(node, "/v3/lock/lock", {"name": KEY["key"], "lease": 1}, long) == 200
    assert status(node, "/v3/lock/lock", {"name": KEY["key"], "lease": 2}, provider.token(lifetime_s=3)) != 200
    assert run(cluster, "get", "a/", "--prefix", "--keys-only", *ROOT, *at(node)).stdout.split() == ["a/1"]
