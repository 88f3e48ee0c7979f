"""A librdkafka member that prints and commits each value until SIGTERM: protocol_member.py BROKERS GROUP TOPIC [NAME=VALUE ...]"""

import signal
import sys

from confluent_kafka import Consumer

BROKERS, GROUP, TOPIC, *MORE = sys.argv[1:]
SETTINGS = {
    "bootstrap.servers": BROKERS,
    "enable.metrics.push": False,
    "group.id": GROUP,
    "group.protocol": "consumer",
    "auto.offset.reset": "earliest",
    "auto.commit.interval.ms": 100,
    "topic.metadata.refresh.interval.ms": 1000,
}

signals = []
signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
consumer = Consumer(SETTINGS | dict(setting.split("=") for setting in MORE))
consumer.subscribe([TOPIC])
while not signals:
    if (message := consumer.poll(0.1)) is None:
        continue
    if message.error():
        print(message.error(), file=sys.stderr)
    else:
        print(message.value().decode(), flush=True)
consumer.close()
