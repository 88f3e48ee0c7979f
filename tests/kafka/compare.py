"""Sends the same requests to Apache Kafka and to Quorate, in every version that Quorate serves, and compares the replies.

    python3 tests/kafka/compare.py target/release/quorate [--access] [--only PATTERN] [--kafka-replies FILE]

The requests are in `oracle_cases.py` and `oracle_transactions.py`. With `--access` they are those of `oracle_access.py`, in the
oldest and the newest version, and Kafka runs its StandardAuthorizer.
A difference fails the run unless `KNOWN` gives its reason.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("tools", "tests/harness", "tests/redis")]

import oracle_access
import oracle_configs  # noqa: F401 (it adds its cases to CASES)
import oracle_consumers  # noqa: F401 (it adds its cases to CASES)
import oracle_fetching  # noqa: F401 (it adds its cases to CASES)
import oracle_offsets  # noqa: F401 (it adds its cases to CASES)
import oracle_placement  # noqa: F401 (it adds its cases to CASES)
import oracle_transactions  # noqa: F401 (it adds its cases to CASES)
from clusters import Cluster
from kafka_connection import SECRET, Connection
from kafka_programs import apache_kafka
from kafka_protocol import NO_ID, TIME, batches, specification
from local_cluster import stop_when_terminated
from oracle_cases import CASES, Case

# Patterns for "CASE/LABEL/PATH: Kafka VALUE, Quorate VALUE", each with its reason.
KNOWN = {
    r"^consumer_refusals/.*unknown group/ErrorCode: Kafka 69, Quorate 25": "The member joins again instead of failing.",
    r"^every_config/.*after.max.ms/.*Value: Kafka '3600000', Quorate '92": "Existing applications may write any timestamp.",
    r"^every_config/.*/min.insync.replicas/(Synonyms|ConfigSource)": "Kafka's controller sets the default for the cluster.",
    r"^every_config/\w+/(flush.ms|retention.ms|segment.(jitter.)?ms|remote.storage.enable)/Synonyms": "Kafka omits this default.",
    r"^every_value/(min.cleanable.dirty.ratio=.*|.*=(delete,delete|0:1,0:1))/0:": "Both spellings mean the same value.",
    r"^every_value/.*=( \+05 /0: .*'5'| FALSE/0: .*'false'|\S+, \S+/0: .*'\S+,\S+')$": "Kafka tidies it only to describe it.",
    r"^config_spellings/([\d.]+)/min.cleanable.dirty.ratio: .*Quorate '\1'": "A ratio stays as declared, not as Java prints it.",
    r"^every_value/internal.segment.bytes=.*Quorate 40": "This config is for Kafka's own tests.",
    r"^(produce|idempotence|txn_produce).*/LogStartOffset: Kafka 0, Quorate -1": "A refused batch gets no offsets at all.",
    r"^(idempotence|txn_produce)/.*/LogAppendTimeMs: Kafka \d+, Quorate -1": "Kafka calls a duplicate's own time the broker's.",
    r"^(fetch/unknown|as_user_Fetch).*/AbortedTransactions: Kafka \[\], Quorate None": "Both mean that there are none.",
    r"^(create_topics/only validated|as_user_CreateTopics/.*)/Topics/0/TopicId": "A topic that is not created gets no id.",
    r"^as_user_JoinGroup/.*/MemberId: Kafka ''": "A refusal repeats the id that the member has sent.",
    r"^as_user_DescribeUserScram.*/User: Kafka '', Quorate 'unknown'": "A refusal repeats the name that was asked for.",
}

# Each broker chooses these numbers. Only whether there is one is compared.
OWN_NUMBERS = {"NodeId", "LeaderId", "ControllerId", "Port", "LeaderEpoch", "ProducerId"}
OWN_NUMBERS |= {"TotalBytes", "UsableBytes", "PartitionSize", "TransactionStartTimeMs", "LastTimestamp", "CoordinatorEpoch"}
OWN_NUMBERS |= {"HeartbeatIntervalMs"}
OWN_TEXTS = {"ClusterId", "LogDir"}
PROSE = {"ErrorMessage", "BatchIndexErrorMessage"}
# Old message formats are advertised for the sake of older librdkafka, and refused.
FIRST_VERSIONS = {"Produce": 3}


def normal(value: Any, members: dict[str, str], field: str = "") -> Any:
    """The reply as JSON, without what may differ between two correct brokers. Members are numbered as they appear."""
    if isinstance(value, dict):
        return {name: normal(each, members, name) for name, each in value.items() if name not in PROSE}
    if field in ("ReplicaNodes", "IsrNodes"):
        return len(value)
    if isinstance(value, list | tuple):
        elements = [normal(each, members) for each in value]
        return sorted(elements, key=json.dumps) if field else elements
    if field == "Records":
        return value if value is None else [f"{offset}: {covered.hex()}" for offset, covered in batches(value)]
    if field in OWN_NUMBERS and value >= 0 or field in OWN_TEXTS and value or field == "TopicId" and value != NO_ID:
        return "some"
    if field in ("MemberId", "Leader") and value:
        return members.setdefault(value, f"member {len(members)}")
    return value.hex() if isinstance(value, bytes) else value


def replies(port: int, case: Case, version: int, user: str | None) -> dict[str, Any]:
    found: dict[str, Any] = {}
    members: dict[str, str] = {}
    name = f"{case.__name__}-v{version}".replace("_", "-")
    with closing(Connection(port, user)) as broker:
        try:
            for label, reply in case(broker, version, name):
                label = label.replace(name, "NAME")
                found[f"{label}, again" if label in found else label] = normal(reply, members)
        except (AssertionError, LookupError, OSError) as error:
            found["FAILED"] = f"on port {port} after {list(found)[-1:]}: {error!r}"
    return json.loads(json.dumps(found).replace(name, "NAME"))


def differences(theirs: Any, ours: Any, path: str) -> Iterator[str]:
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for name in theirs | ours:
            yield from differences(theirs.get(name, "absent"), ours.get(name, "absent"), f"{path}/{name}")
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        for index, pair in enumerate(zip(theirs, ours)):
            yield from differences(pair[0], pair[1], f"{path}/{index}")
    elif theirs != ours:
        yield f"{path}: Kafka {theirs!r:.200}, Quorate {ours!r:.200}"


def served_cases(port: int, pattern: str, has_users: bool) -> dict[str, tuple[Case, int]]:
    with closing(Connection(port)) as broker:
        served = {api["ApiKey"]: api for api in broker.ask("ApiVersions", 0)["ApiKeys"]}
    cases = {}
    for api, case in oracle_access.CASES if has_users else CASES:
        if not re.search(pattern, case.__name__):
            continue
        versions = served[specification(f"{api}Request")["apiKey"]]
        first, last = FIRST_VERSIONS.get(api, versions["MinVersion"]), versions["MaxVersion"]
        for version in (first, last) if has_users else range(first, last + 1):
            cases[f"{case.__name__} {version}"] = case, version
    return cases


def all_replies(port: int, cases: dict[str, tuple[Case, int]], has_users: bool) -> dict[str, Any]:
    if has_users:
        with closing(Connection(port, "root")) as broker:
            oracle_access.prepare(broker)
    return {title: replies(port, case, version, "root" if has_users else None) for title, (case, version) in cases.items()}


def kafka_replies(cases: dict[str, tuple[Case, int]], directory: Path, file: Path, users: list[str]) -> dict[str, Any]:
    known = json.loads(file.read_text()) if file.exists() else {}
    if known.get("time") != TIME:
        known = {"time": TIME}
    if missing := {title: case for title, case in cases.items() if title not in known}:
        with apache_kafka(directory, dict.fromkeys(users, SECRET)) as port:
            known |= all_replies(port, missing, bool(users))
        file.write_text(json.dumps(known, indent=1))
    return known


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--access", action="store_true", help="compare what users with ACLs may do")
    parser.add_argument("--only", default="", help="a pattern for the names of the cases")
    parser.add_argument("--kafka-replies", type=Path, help="keeps Kafka's replies, so that the next run need not start it")
    options = parser.parse_args()
    stop_when_terminated()
    found, count = defaultdict(list), 0
    with tempfile.TemporaryDirectory() as folder, closing(Cluster(options.binary, Path(folder))) as cluster:
        (node,) = cluster.start_kafka(1, ["--bcrypt-cost", "4"])
        users = ["root", *oracle_access.USERS] if options.access else []
        if users:
            assert all(node.command("user", "add", f"{user}:{SECRET}") for user in users)
            assert node.command("user", "grant-role", "root", "root") and node.command("auth", "enable")
        cases = served_cases(node.kafka_port, options.only, options.access)
        expected = kafka_replies(cases, Path(folder), options.kafka_replies or Path(folder, "replies.json"), users)
        for title, ours in all_replies(node.kafka_port, cases, options.access).items():
            case, version = cases[title]
            count += len(ours)
            for difference in differences(expected[title], ours, case.__name__):
                found[difference].append(version)
    unknown = [line for line in found if "/FAILED" in line or not any(re.search(pattern, line) for pattern in KNOWN)]
    for line in unknown:
        print(f"{line} (versions {found[line]})")
    print(f"{len(cases)} cases, {count} replies, {len(found) - len(unknown)} known differences, {len(unknown)} others")
    return 1 if unknown or not cases else 0


if __name__ == "__main__":
    sys.exit(main())
