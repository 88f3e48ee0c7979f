"""The console in a real Chromium: a healthy cluster, its data, broken clusters, and users with few permissions."""

import re
import ssl
import subprocess
from binascii import crc_hqx
from contextlib import closing
from http.client import HTTPSConnection
from itertools import permutations

import pytest
from clusters import NO_ELECTIONS, Cluster, http
from console_browser import Browser, b64, fill_topic, post, put, register
from console_sample import item
from local_cluster import free_base_port
from nodes import PatientConnection
from wire import Error

EVERYTHING = ("--redis", "--redis-shards", "2", "--consul")
MARKUP = '<img src=x onerror=alert(1)><script>alert("2")</script>'
# Bytes that are no text, or would change the text around them, and how the page shows them.
AWKWARD, ESCAPED = b"\n\x1b\xff" + "\u202eé".encode(), r"\n\x1b\xff\u{202e}é"
PAGE = 50
SECRET = "s3cr3t"


@pytest.fixture(scope="module")
def chromium():
    with closing(Browser()) as browser:
        yield browser


@pytest.fixture
def browser(chromium):
    yield chromium
    assert chromium.do("close") == []


@pytest.fixture(scope="class")
def healthy(binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("healthy"))) as cluster:
        # The page asks a partition's leader for records only once, so the leaders must stay.
        cluster.start_kafka(3, (*EVERYTHING, "--shards", "2", *NO_ELECTIONS))
        cluster.until("etcd's keys are in shards", lambda: has_settled_ranges(cluster.nodes[0], 2))
        cluster.set_balancer("off")
        yield cluster


def has_settled_ranges(node, count):
    ranges = post(node, "/v3/shards/ranges", {})[1].get("ranges", [])
    return len(ranges) == count and all(it.get("leader") and not it.get("is_beginning") for it in ranges)


def has_three_replicas(node):
    return {(len(it["members"]), it["is_moving"]) for it in node.shards()} == {(3, False)}


def redis(node, *commands):
    with closing(PatientConnection(node.redis_port)) as connection:
        assert [reply for reply in connection.ask_all(commands) if isinstance(reply, Error)] == []


def run(cluster, node, *commands):
    for command in commands:
        cluster.until(command, lambda command=command: node.command(*command.split()) is not None)


def assert_text_only(browser):
    assert browser.texts("main img, main script") == []
    assert browser.fits()


class TestHealthyCluster:
    def test_the_overview_has_the_leader_and_what_happened_before_the_tab_was_opened(self, healthy, browser):
        first = healthy.nodes[0]

        def has_counted_a_write():
            put(healthy, first, {b"counted": b""})
            series = post(first, "/console/api/history", {"seconds": 300})[1]["series"]
            return any(next(it for it in series if it["name"] == "etcd-writes")["per_second"])

        healthy.until("a write is in the history", has_counted_a_write)
        browser.open(first)
        browser.see("#verdict.good", r"is healthy.*All 3 members run, and n\d leads. One of them may fail")
        browser.see(".members tr.leads", "★ Leader")
        version = post(first, "/v3/shards/version", {})[1]
        browser.see(".members [data-title=Version]", rf"{re.escape(version['number'])}\s*{re.escape(version['commit'])}")
        browser.see("[data-tile=unavailable]", r"\b0\b")
        assert browser.fits()
        browser.go("events")
        browser.see(".events tr", r"election\s+n\d leads in term \d+")
        browser.go("metrics")
        # The page writes nothing, so these latencies are from before it was opened.
        browser.see("[data-chart='etcd-writes p99_ms'] .y-axis text", "[1-9]")
        browser.see("[data-chart='etcd-writes per_second'] .x-axis text", r"\d\d:\d\d")
        assert browser.fits()

    def test_calls_that_hang_or_fail_do_not_make_a_running_member_look_dead(self, healthy, browser):
        first, _, third = healthy.nodes
        browser.open(first, unreachable=[f"http://127.0.0.1:{third.port}/**"], hanging=["**/v3/**"])
        browser.see(".members tr", r"n3.*n\d hears it, but this browser does not")
        browser.see("#verdict.good", "All 3 members run.*no report from n3")

    def test_etcd_keys_and_the_first_keys_of_shards_stay_text(self, healthy, browser):
        first, key = healthy.nodes[0], b"text/" + MARKUP.encode() + AWKWARD
        huge = b"a" * 32768 + b"second piece" + b"z" * 1_000_000
        values = {key: MARKUP.encode(), b"text/binary": bytes(range(256)), b"text/huge": huge, b"text/" + b"l" * 60_000: b""}
        put(healthy, first, values | {b"text/json": b'{"id":12345678901234567890}'})

        def is_split():
            # A split that has timed out may have happened, and is then refused.
            post(first, "/v3/shards/splitrange", {"key": b64(key[:-9] + AWKWARD)})
            return sum(bool(it.get("leader")) for it in post(first, "/v3/shards/ranges", {})[1].get("ranges", [])) >= 3

        healthy.until("a shard is split", is_split)
        browser.open(first, "etcd?find=text/")
        browser.see(".keys")
        shown = [f"text/{it}" for it in (MARKUP + ESCAPED, "binary", "huge", "json", "l" * 115 + "…")]
        assert browser.texts(".keys button") == shown
        for name, pattern in [("binary", "0000f0  f0 f1"), ("json", '"id": 12345678901234567890'), ("<img", re.escape(MARKUP))]:
            browser.choose(name)
            browser.see(".detail pre", pattern)
        assert_text_only(browser)
        browser.choose("huge")
        browser.see(".detail .pager", "Bytes 1 to 32,768 of 1,032,780")
        browser.click(".detail button:has-text('Next')")
        browser.see(".detail pre", "^second piece")
        browser.go("shards")
        browser.see(".shards.etcd td", re.escape("text/<img"))
        browser.see(".shards.redis td", "–16383")
        browser.see(".shards.kafka td", "kafka-coordinators")
        assert_text_only(browser)

    def test_redis_keys_of_each_type_and_tasks_stay_text(self, healthy, browser):
        first, text = healthy.nodes[0], MARKUP.encode() + AWKWARD
        writes = {
            "string": ("SET", text), "hash": ("HSET", text, text), "list": ("RPUSH", text, b"x" * 100_000), "set": ("SADD", text),
            "zset": ("ZADD", 1, text), "stream": ("XADD", "*", text, text), "tasks": ("TASK.ADD", text, text),
        }  # fmt: skip
        redis(first, *[(name, f"{kind} {MARKUP}", *rest) for kind, (name, *rest) in writes.items()])
        browser.open(first, "redis")
        browser.see(".keys")
        assert browser.texts(".keys .badge") == sorted(writes)
        for kind in ("hash", "set", "zset", "stream", "list"):
            browser.choose(f"{kind} <")
            browser.see(".detail", rf"Type\s+{kind}.*{re.escape(MARKUP + ESCAPED)}")
        browser.click(".detail button.more")
        browser.see(".detail", r"x{32768} \(the first 32.0 KiB of 97.7 KiB\)")
        assert_text_only(browser)
        browser.choose("string <")
        browser.click(".detail button:has-text('Text')")
        browser.see(".detail pre", re.escape(MARKUP))
        browser.go("tasks")
        browser.choose("tasks <")
        browser.click("table.tasks button")
        browser.see(".task", rf"State\s+waiting\s+Payload\s+{re.escape(MARKUP + ESCAPED)}")
        assert_text_only(browser)

    def test_topics_have_the_lag_of_their_groups_and_services_their_health(self, healthy, browser):
        first = healthy.nodes[0]
        fill_topic(healthy, "orders", [10, 20, 30], {MARKUP: [10, 15, 0]})
        register(first, {"Name": "web", "ID": MARKUP, "Tags": [MARKUP], "Check": {"Name": MARKUP, "TTL": "1h"}})
        browser.open(first, "topics")
        browser.see(".topics tr", r"orders\s+[\d.]+ \w+\s+3\s+60\s+<img.*\s35\s*$")
        browser.choose("orders")
        browser.see(".groups tr", rf"{re.escape(MARKUP)}\s+classic\s+Empty\s+3 of 3\s+35")
        assert_text_only(browser)
        deletion = f"topic delete-records orders --partition 2 --before-offset 25 --brokers 127.0.0.1:{first.kafka_port}"
        subprocess.run([healthy.binary, *deletion.split()], check=True)
        browser.see(".groups tr", r"3 of 3\s+10")
        browser.go("groups")
        browser.see(".groups tr", rf"{re.escape(MARKUP)}\s+Empty\s+10")
        browser.go("services")
        browser.see(".services tr", r"web\s+1\s+1 critical")
        browser.choose("web")
        browser.see(".instance", re.escape(MARKUP))
        assert_text_only(browser)
        browser.open(first, "topics", unreachable=["**/kafka/offsets"])
        browser.see(".topics tr", r"orders\s.*\s3\s+–\s+<img.*\s–\s*$")

    def test_records_stay_text_whichever_member_leads_their_partition(self, healthy, browser):
        fill_topic(healthy, "texts", [60], {}, MARKUP.encode() + AWKWARD)
        shown = re.escape(MARKUP + ESCAPED)
        for node in healthy.nodes[:2]:
            browser.open(node, item("topics", "texts", tab="Records"))
            browser.see(".record", rf"Offset 59.*Key {shown}\s+Value {shown}")
        browser.do("fill", "[name=offset]", "3")
        browser.click(".position button")
        browser.click(".detail .pager button:has-text('Next')")
        browser.see(".record:first-child", "Offset 53")
        browser.click(".record button.more")
        browser.click(".record button:has-text('Text')")
        browser.see(".record pre", re.escape(MARKUP))
        assert_text_only(browser)
        browser.click(".detail button:has-text('Configs')")
        browser.see(".configs tr", r"cleanup.policy\s+delete")

    @pytest.mark.full
    def test_a_busy_key_leads_to_its_shard_and_that_to_a_member(self, healthy, browser):
        first, second, _ = healthy.nodes
        key = f"busy {MARKUP}"
        browser.open(first, "busiest")

        def is_listed():
            redis(second, *[("GET", key)] * 1000)
            return key in "".join(browser.texts(".busy-keys"))

        healthy.until("the key is among the busiest", is_listed)
        browser.see(".busy-users tr", r"default\s+Redis")
        assert_text_only(browser)
        with closing(PatientConnection(second.redis_port)) as connection:
            assert isinstance(connection.ask("NO-SUCH-COMMAND"), Error)
        slot = crc_hqx(key.encode(), 0) % 16384
        shards = post(first, "/v3/shards/list", {})[1]["shards"]
        shard = next(it["id"] for it in shards if it.get("first_slot", 0) <= slot <= it["last_slot"])
        browser.click(f".busy-shards a[href$='={shard}']")
        browser.see(".replicas tr", r"n2\s+none\s+works")
        healthy.until("the shard has the key", is_listed)
        browser.click(".replicas a:has-text('n2')")
        browser.see("#page", r"Member n2.*Zone.*Version.*CPU.*Caches\s+\d.*The whole disk\s+\d.*Redis: ERR\s+\d")
        assert browser.fits()

    @pytest.mark.full
    def test_keys_are_folders_and_a_large_folder_hides_no_other_key(self, healthy, browser):
        first = healthy.nodes[0]
        put(healthy, first, {f"/tree/<b>/{number}".encode(): b"" for number in range(120)} | {b"/tree/z": b""})
        redis(first, ("SELECT", 2), *[("SET", f"[<b>*:{number}", "") for number in range(120)], ("SET", "z", ""))
        for page, folder, key in [("etcd?find=/tree/", "/tree/<b>/", "/tree/z"), ("redis?db=2", "[<b>*:", "z")]:
            browser.open(first, page)
            browser.see(".keys")
            assert browser.texts(".keys button") == [f"▸ {folder}", key]
            browser.enter(folder)
            browser.see(".path", "<b>")
            assert [it.startswith(folder) for it in browser.texts(".keys button")] == [True] * PAGE
            assert_text_only(browser)

    @pytest.mark.full
    def test_groups_feeds_users_leases_hosts_and_queues_stay_text(self, healthy, browser):
        first, markup = healthy.nodes[0], re.escape(MARKUP)
        fill_topic(healthy, "read", [5], {f"reader {MARKUP}": [2]})
        assert post(first, "/v3/lease/grant", {"ID": 0xABC, "TTL": 3600})[0] == 200
        assert post(first, "/v3/kv/put", {"key": b64(MARKUP.encode()), "lease": 0xABC})[0] == 200
        assert post(first, "/v3/feeds/create", {"topic": "fed", "keyspace": "redis", "prefix": b64(MARKUP.encode())})[0] == 200
        assert post(first, "/v3/auth/user/add", {"name": "shop", "options": {"no_password": True}})[0] == 200
        run(healthy, first, "grant shop --etcd <script>")
        register(first, {"Node": "db-1", "Address": "127.0.0.1", "Check": {"Name": MARKUP, "CheckID": "c"}}, "catalog/register")
        redis(first, ("SELECT", 3), ("TASK.ADD", "mail", "id", ""), ("TASK.PAUSE", "mail"))
        for page, selector, pattern in [
            (item("groups", f"reader {MARKUP}"), ".detail", rf"{markup}.*read\s+0\s+2\s+3.*no members"),
            (item("leases", "abc"), ".panes", rf"abc\s+\d+ min\s+60 min.*{markup}"),
            (item("users", "shop"), ".grants tr", r"etcd\s.*<script>"),
            (item("users", "shop"), ".effective tr", r"etcd\s.*<script>"),
            ("feeds", ".feeds tr", rf"fed\s+redis {markup}"),
            ("hosts", ".hosts tr", rf"db-1\s+127.0.0.1\s+none\s+{markup}"),
            (item("tasks", "mail", db="3"), ".detail", r"Claims\s+paused"),
            ("backups", "#page", "no continuous backup"),
        ]:
            browser.open(first, page)
            browser.see(selector, pattern)
            assert_text_only(browser)

    def test_the_calls_change_nothing_and_give_no_data_to_pages_of_other_sites(self, healthy):
        first = healthy.nodes[0]
        for words in ([b"FLUSHALL"], [b"EVAL", b"return 1", b"0"], [b"ACL", b"LIST"], []):
            assert post(first, "/console/api/redis/read", {"commands": [[b64(word) for word in words]]})[0] == 400
        for call in ("redis/read", "etcd/keys", "kafka/topics", "kafka/groups", "kafka/records", "redis/samples", "services/list"):
            assert post(first, f"/console/api/{call}", {}, {"Origin": "https://other.example"})[0] == 403
            assert http(first, f"/console/api/{call}", b"{")[0] == 400
        for origin, status in [("https://other.example", 403), (f"http://127.0.0.1:{healthy.nodes[1].port}", 200)]:
            assert post(first, "/console/api/samples", {}, {"Origin": origin})[0] == status
        assert post(first, "/console/api/samples", {}, {"Host": "other.example", "Origin": "http://other.example"})[0] == 403
        for host, status in [("other.example:80", 403), ("localhost:80", 200), ("10.0.0.1:80", 200), ("[::1]:80", 200)]:
            same_origin = {"Host": host, "Origin": f"http://{host}"}
            assert post(first, "/console/api/redis/read", {"commands": []}, same_origin)[0] == status, host
        assert post(first, "/console/api/nothing", {})[0] == post(first, "/console/api/no/thing", {})[0] == 404

    def test_a_reply_with_very_many_elements_is_refused(self, healthy):
        first = healthy.nodes[0]
        redis(first, ("SELECT", 1), ("RPUSH", "long", *[""] * 250))
        commands = [[b64(word) for word in it.split()] for it in [b"SELECT 1", *[b"LRANGE long 0 -1"] * 250]]
        assert post(first, "/console/api/redis/read", {"commands": commands[:2]})[0] == 200
        assert "too long" in post(first, "/console/api/redis/read", {"commands": commands})[1]["message"]


def test_a_dead_shard_and_then_a_lost_majority(cluster, browser):
    nodes = cluster.start(5, ("--redis", "--redis-shards", "5", "--bcrypt-cost", "4"))
    run(cluster, nodes[0], "shards placement --replicas 3")
    cluster.until("each shard has three replicas", lambda: has_three_replicas(nodes[0]))
    run(cluster, nodes[0], "shards placement --balancer off")
    cluster.until("no replica moves", lambda: has_three_replicas(nodes[0]))
    redis(nodes[0], *[("SET", f"key{number}", "") for number in range(30)])
    put(cluster, nodes[0], {b"kept": b"readable"})
    by_id = {node.member_id(): node for node in nodes}
    shard, *others = nodes[0].shards()
    # The first two take the shard's majority with them, and one replica of another shard.
    orders = permutations(shard["members"])
    order = next(it for it in orders if any(len({*it[:2]} & {*other["members"]}) == 1 for other in others))
    doomed = [by_id[member] for member in order]
    home, other = (node for node in nodes if node not in doomed)
    # This page must go on without the node that has served it.
    browser.open(doomed[0])
    browser.see("#verdict.good", "All 5 members run")
    for node in doomed[:2]:
        node.kill()
    browser.see("#verdict.bad", rf"unavailable.*leads.*Shards are unavailable in redis \({shard['id']}\b")
    browser.see("#verdict", rf"No working replica on [^.]*{doomed[0].name}")
    browser.go("shards")
    browser.see(".shards.redis tr.bad", rf"{shard['id']}\s+unavailable\s+none.*1 of 3 work")
    browser.see(".shards.redis tr", "under-replicated")
    browser.go("events")
    for node in doomed[:2]:
        browser.see(".events tr", f"{node.name} is down or cut off")
    browser.click(".events button:has-text('on shards')")
    browser.see(".effects li", "redis: Shard")
    browser.click(".choice button:has-text('Shards')")
    browser.see(".events tr", rf"redis: Shards? {shard['id']}\b.* unavailable")
    browser.go("redis")
    browser.see(".notice", "Open the console of")
    browser.open(home)
    browser.see("#verdict.bad", "unavailable")
    browser.go("redis")
    browser.see(".list", rf"Shard {shard['id']} is unavailable, so the keys of slots 0–\d+ are left out.*key\d")
    browser.search("absent*")
    browser.see(".list", "could not be searched")

    run(cluster, home, f"user add root:{SECRET}", "user grant-role root root", "auth enable")
    browser.go("")
    browser.log_in("root", SECRET)
    browser.see(".members")
    doomed[2].kill()
    browser.see("#verdict.bad", "No leader: 2 of 5 voting members answer")
    browser.go("events")
    browser.see(".events tr", f"{doomed[2].name} is down or cut off")
    browser.go("etcd")
    browser.choose("kept")
    browser.see(".detail", "may be out of date.*readable")
    browser.go("redis")
    browser.see(".failure", "cannot be read without a majority")
    # An operator who comes only now can still log in.
    browser.open(other)
    browser.log_in("root", SECRET)
    for node in nodes:
        browser.see(".members tr", rf"{node.name}\s+Voter\s+" + ("No answer" if node in doomed else r"Running\s+It knows no leader"))
    browser.see("#verdict.bad", "No leader: 2 of 5 voting members answer")
    assert browser.texts(".members tr.leads") == []
    assert browser.fits()


@pytest.mark.full
def test_without_a_majority_the_redis_keys_are_not_said_to_be_absent(cluster, browser):
    first, *others = cluster.start(3, ("--redis", "--redis-shards", "2"))
    redis(first, ("SET", "kept", ""))
    for node in others:
        node.kill()
    browser.open(first)
    browser.see("#verdict.bad", "No leader")
    browser.see("[data-tile=unavailable] b", "^2$")
    browser.go("redis")
    browser.see(".failure", "cannot be read without a majority")


def test_a_user_sees_only_what_a_client_of_that_user_may_read(cluster, browser):
    (node,) = cluster.start_kafka(1, (*EVERYTHING, "--bcrypt-cost", "4"))
    put(cluster, node, {b"open/key": b"open value", b"secret/key": b"secret value"})
    redis(node, ("SET", "secret", "value"), ("TASK.ADD", "secret-queue", "id", "payload"))
    for topic in ("open", "secret"):
        fill_topic(cluster, topic, [3], {"secret-group": [1]})
    register(node, {"Name": "secret"})
    users = [f"user add root:{SECRET}", "user grant-role root root", f"user add guest:{SECRET}", "role add reader"]
    rights = ["role grant-permission reader read open/ --prefix", "user grant-role guest reader"]
    run(cluster, node, *users, *rights)
    acl = f"acl add guest --topic open --allow describe --brokers 127.0.0.1:{node.kafka_port} --user root:{SECRET}"
    run(cluster, node, "auth enable")
    subprocess.run([cluster.binary, *acl.split()], check=True)

    calls = {"report": {}, "history": {"seconds": 1}, "etcd/keys": {"key": "AA==", "range_end": "AA=="}, "services/list": {}}
    for call, request in (calls | {f"kafka/{it}": {"topics": ["secret"]} for it in ("topics", "groups", "offsets")}).items():
        assert post(node, f"/console/api/{call}", request)[0] in (400, 403), call
    guest = {"Authorization": post(node, "/console/api/login", {"name": "guest", "password": SECRET})[1]["token"]}
    assert post(node, "/console/api/kafka/offsets", {"topics": ["open", "secret"]}, guest)[1] == {"items": [["open", 0, 0, 3]]}
    assert "NOAUTH" in str(post(node, "/console/api/redis/read", {"commands": [[b64(b"SCAN"), b64(b"0")]]}, guest))

    browser.open(node)
    browser.log_in("guest", "wrong")
    browser.see(".refusal", "authentication failed")
    browser.log_in("guest", SECRET)
    for page, selector, pattern in [
        ("", "#verdict.good", "n1 is the only member"),
        ("shards", ".shards.kafka", "topic/#"),
        ("events", ".events", "leads"),
        ("topics", ".topics", r"open\s+–\s+1\s+3\s+no commits"),
        ("services", ".failure", "may not read"),
        ("hosts", ".failure", "may not read"),
        ("groups", ".list", "No groups that your user may see"),
        ("feeds", "#page .card", "No feeds that your user may see"),
        ("users", ".list", r"Only the role root.*User\s+guest\s*$"),
        ("busiest", "#page", "need the role root.*MONITOR"),
        ("tasks", ".login", "Log in to Redis"),
        ("redis", ".login", "Log in to Redis"),
        ("etcd", ".failure", "may not read"),
    ]:
        browser.go(page)
        browser.see(selector, pattern)
        assert "secret" not in browser.texts("body")[0], page
    browser.click(".offer button")
    browser.choose("open/key")
    browser.see(".detail pre", "open value")
    browser.do("evaluate", f"location.hash = '#/etcd?item={b64(b'secret/key')}'")
    browser.see(".detail .failure", "may not read")
    for address in (item("topics", "open", tab="Records"), item("users", "root"), item("topics", "open", tab="Configs")):
        browser.go("alarms")
        browser.do("evaluate", f"location.hash = '#/{address}'")
        browser.see(".detail .failure", "may not read")
    browser.go("redis")
    browser.log_in("root", SECRET)
    browser.see(".keys", "secret-queue")
    root = {"Authorization": post(node, "/console/api/login", {"name": "root", "password": SECRET})[1]["token"]}
    assert post(node, "/v3/maintenance/alarm", {"action": "ACTIVATE", "alarm": "CORRUPT"}, root)[0] == 200
    browser.go("")
    browser.see("#verdict.bad", "needs attention.*Alarm on n1")
    browser.see(".events tr", r"alarm\s+Alarm on n1")
    browser.go("alarms")
    browser.see(".alarms tr", r"n1\s+its data differs.*repair")
    browser.see("#verdict.brief", "needs attention.*Alarm on n1")


def test_a_certificate_logs_in_the_page_of_a_member_and_no_other_page(cluster):
    certificate, key, port = f"{cluster.directory}/root.crt", f"{cluster.directory}/root.key", free_base_port(1)
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=root -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*words.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    url, plain = f"https://127.0.0.1:{port}", f"http://127.0.0.1:{port + 2}"
    node = cluster.prepare([port], ["--client-cert-auth=true", "--bcrypt-cost=4"])
    node.flags |= {"--listen-client-urls": url, "--advertise-client-urls": f"{url},{plain}"}
    node.flags |= {"--cert-file": certificate, "--key-file": key, "--trusted-ca-file": certificate}
    cluster.add(node)
    client = [cluster.binary, "--endpoints", url, "--cacert", certificate, "--cert", certificate, "--key", key]
    for command in (f"user add root:{SECRET}", "user grant-role root root", "auth enable"):
        cluster.until(command, lambda command=command: subprocess.run([*client, *command.split()], check=False).returncode == 0)
    context = ssl.create_default_context(cafile=certificate)
    context.load_cert_chain(certificate, key)

    def status(call, origin):
        with closing(HTTPSConnection("127.0.0.1", port, context=context)) as connection:
            connection.request("POST", f"/console/api/{call}", "{}", {"Origin": origin, "Sec-Fetch-Site": "cross-site"})
            return connection.getresponse().status

    cluster.until("the member has published its URLs", lambda: status("report", url) == 200)
    assert [status("report", origin) for origin in ("https://other.example", plain, "null")] == [400] * 3
    assert status("etcd/keys", url) == 403


def test_a_redis_password_and_an_acl_guard_the_redis_keys_and_nothing_else(cluster, browser):
    (node,) = cluster.start()
    put(cluster, node, {b"etcd-key": b""})
    acl = ("ACL", "SETUSER", "app", "on", f">{SECRET}", "~app:*", "+@read")
    redis(node, ("MSET", "app:1", "own value", "other", "secret value"), acl, ("ACL", "SETUSER", "default", ">other"))
    assert "NOAUTH" in str(post(node, "/console/api/redis/read", {"commands": [[b64(b"SCAN"), b64(b"0")]]}))
    browser.open(node, "etcd")
    browser.see(".keys", "etcd-key")
    browser.go("redis")
    browser.log_in("default", SECRET)
    browser.see(".refusal", "WRONGPASS")
    browser.log_in("app", SECRET)
    browser.see(".keys tr", r"other\s+no permission")
    browser.click(".path button:has-text('Show flat')")
    browser.choose("app:1")
    browser.see(".detail pre", "own value")
    browser.choose("other")
    browser.see(".detail .failure", "may not read.*NOPERM")
    browser.go("busiest")
    browser.see(".notice", "Redis commands at n1 are left out.*MONITOR")
    assert "other" not in "".join(browser.texts(".busy-keys"))


@pytest.mark.parametrize(
    ("keys", "shards"),
    [(10_000, 2), *(pytest.param(1_000_000, it, marks=pytest.mark.full) for it in (0, 2))],
)
def test_the_cost_of_a_page_does_not_depend_on_the_number_of_keys(cluster, browser, keys, shards):
    (node,) = cluster.start(1, ("--redis", "--redis-shards", "2", "--shards", str(shards)))
    cluster.until("the shards serve", lambda: has_settled_ranges(node, shards))
    names = [f"key{number:07}" for number in range(keys)]
    for first in range(0, keys, 125):
        put(cluster, node, {name.encode(): b"" for name in names[first : first + 125]})
    for first in range(0, keys, 1000):
        redis(node, ("MSET", *[word for name in names[first : first + 1000] for word in (name, "")]))

    # A shard passes up to 4,097 keys in one step.
    for start in (names[0], names[keys // 10]):
        page = post(node, "/console/api/etcd/keys", {"key": b64(start.encode()), "range_end": b64(b"kez")})[1]
        assert len(page["keys"]) == PAGE and page["more"]
        assert page["passed"] <= (4097 if shards else PAGE + 1)
    browser.open(node, "etcd")
    browser.click(".pager button:has-text('Next')")
    browser.see(".pager", "Page 2")
    assert browser.texts(".keys button") == names[PAGE : 2 * PAGE]

    def commands_for(act, pattern):
        before = node.metric("quorate_redis_commands_total")
        act()
        browser.see(".list", pattern)
        return node.metric("quorate_redis_commands_total") - before

    # A page takes up to 8 scans, and two commands for each of its keys. A search that finds nothing ends after those scans.
    assert commands_for(lambda: browser.go("redis"), "Page 1") <= 8 + 2 * PAGE
    seen = browser.texts(".keys button")
    assert commands_for(lambda: browser.click(".pager button:has-text('Next')"), "Page 2") <= 8 + 2 * PAGE
    assert len({*seen, *browser.texts(".keys button")}) == 2 * PAGE
    assert commands_for(lambda: browser.search("absent*"), "Nothing in this part" if keys > 512_000 else "Nothing was found") <= 8
