"""Prints the offsets that librdkafka reads in a zone: zone_consumer.py BROKERS TOPIC RACK. An offset reset ends it."""

import sys

from confluent_kafka import Consumer, TopicPartition

BROKERS, TOPIC, RACK = sys.argv[1:]
SETTINGS = {"bootstrap.servers": BROKERS, "group.id": "zone", "enable.auto.commit": False, "enable.metrics.push": False}
consumer = Consumer(SETTINGS | {"client.rack": RACK, "auto.offset.reset": "error"})
consumer.assign([TopicPartition(TOPIC, 0, 0)])
while True:
    if (message := consumer.poll(1)) is not None:
        assert message.error() is None, message.error()
        print(f"Offset:{message.offset()}", flush=True)
