"""A consumer that commits and prints each value, until its input ends: group_member.py CLIENT BROKERS GROUP [INSTANCE]

The group's id is also its topic. Its session is so long that a busy machine does not end it.
"""

import select
import sys

import confluent_kafka
import kafka

CLIENT, BROKERS, GROUP, *INSTANCE = sys.argv[1:]
SESSION_MS, HEARTBEAT_MS = 170_000, 100


def is_running():
    return not select.select([sys.stdin], [], [], 0)[0]


def run_confluent(strategy):
    settings = {
        "bootstrap.servers": BROKERS,
        "enable.metrics.push": False,
        "group.id": GROUP,
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": HEARTBEAT_MS,
        "partition.assignment.strategy": strategy,
        "session.timeout.ms": SESSION_MS,
        "heartbeat.interval.ms": HEARTBEAT_MS,
    }
    consumer = confluent_kafka.Consumer(settings | ({"group.instance.id": INSTANCE[0]} if INSTANCE else {}))
    consumer.subscribe([GROUP])
    while is_running():
        if (message := consumer.poll(0.1)) and not message.error():
            print(message.value().decode(), flush=True)
    consumer.close()


def run_kafka_python():
    consumer = kafka.KafkaConsumer(
        GROUP,
        bootstrap_servers=BROKERS,
        group_id=GROUP,
        auto_offset_reset="earliest",
        auto_commit_interval_ms=HEARTBEAT_MS,
        session_timeout_ms=SESSION_MS,
        request_timeout_ms=2 * SESSION_MS,
        heartbeat_interval_ms=HEARTBEAT_MS,
    )
    while is_running():
        for messages in consumer.poll(100).values():
            print(*(message.value.decode() for message in messages), sep="\n", flush=True)
    consumer.close()


if CLIENT == "kafka-python":
    run_kafka_python()
else:
    run_confluent(CLIENT)
