"""librdkafka with transactions: transactions_app.py BROKERS ROLE [TOPIC…]. SIGTERM ends a role in order.

With the variable SASL_PASSWORD it logs in as root.
"""

import itertools
import json
import os
import signal
import sys
import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

BROKERS, ROLE, *TOPICS = sys.argv[1:]
SETTINGS = {"bootstrap.servers": BROKERS, "enable.metrics.push": False}
if password := os.environ.get("SASL_PASSWORD"):
    SETTINGS |= {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    SETTINGS |= {"sasl.username": "root", "sasl.password": password}
READER = SETTINGS | {"group.id": ROLE, "auto.offset.reset": "earliest"}
WITHIN_S = 120
stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())


def show(message):
    assert message.error() is None, message.error()
    texts = [it if it is None else it.decode() for it in (message.key(), message.value())]
    place = message.topic(), message.partition(), message.offset()
    print(json.dumps([*place, *texts, message.timestamp(), str(message.headers())]))


def repeated(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def read():
    """Prints all committed records of the topics."""
    consumer = Consumer(READER | {"enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    known = consumer.list_topics(timeout=WITHIN_S).topics
    left = {(topic, index) for topic in TOPICS for index in known[topic].partitions}
    consumer.assign([TopicPartition(*place, OFFSET_BEGINNING) for place in left])
    while left:
        message = consumer.poll(WITHIN_S)
        if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
            left.discard((message.topic(), message.partition()))
        else:
            show(message)
    consumer.close()


def member():
    """Prints what it reads as a member of a group, and commits that."""
    consumer = Consumer(READER | {"enable.auto.commit": False})
    consumer.subscribe(TOPICS)
    while not stop.wait(0.02):
        if messages := consumer.consume(20, 0.1):
            for message in messages:
                show(message)
            sys.stdout.flush()
            # Nothing rebalances, so a failure is an error.
            consumer.commit(offsets=[TopicPartition(*place, end) for place, end in ends_of(messages).items()], asynchronous=False)
    consumer.close()


def ends_of(messages):
    return {(message.topic(), message.partition()): message.offset() + 1 for message in messages}


def load():
    """Writes to each topic in transactions, and aborts every third. Keys repeat, and some values are tombstones."""
    producer = Producer(SETTINGS | {"transactional.id": ROLE, "compression.type": "gzip"})
    producer.init_transactions(WITHIN_S)
    for turn in itertools.count():
        if stop.wait(0.02):
            return
        producer.begin_transaction()
        for topic, number in itertools.product(TOPICS, range(5)):
            value = f"{'aborted' if turn % 3 == 1 else 'committed'} {turn}"
            key = f"once {turn}" if number == 0 else f"key {(turn + number) % 20}"
            producer.produce(topic, None if number == 4 and turn % 3 == 0 else value, key, headers={"turn": str(turn)})
        producer.flush(WITHIN_S)
        repeated(producer.abort_transaction if turn % 3 == 1 else producer.commit_transaction, WITHIN_S)


def copy():
    """Writes each record of the first topic to all others, in one transaction with its offset. It aborts every fifth."""
    producer = Producer(SETTINGS | {"transactional.id": ROLE})
    repeated(producer.init_transactions, WITHIN_S)
    # Without a name, the successor of a killed process would wait 45 s for its session to end.
    consumer = Consumer(READER | {"enable.auto.commit": False, "group.instance.id": "only"})
    consumer.subscribe(TOPICS[:1])
    turns = itertools.count(1)
    while not stop.is_set():
        messages = [message for message in consumer.consume(10, 0.05) if not message.error()]
        if not messages:
            continue
        producer.begin_transaction()
        try:
            for topic, message in itertools.product(TOPICS[1:], messages):
                producer.produce(topic, message.value(), f"{message.partition()} {message.offset()}")
            offsets = [TopicPartition(*place, end) for place, end in ends_of(messages).items()]
            repeated(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata(), WITHIN_S)
            if next(turns) % 5:
                repeated(producer.commit_transaction, WITHIN_S)
                print(len(messages), flush=True)
                continue
            producer.flush(WITHIN_S)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        repeated(producer.abort_transaction, WITHIN_S)
        starts = {(message.topic(), message.partition()): message.offset() for message in reversed(messages)}
        for place, start in starts.items():
            consumer.seek(TopicPartition(*place, start))
    consumer.close()


{"read": read, "member": member, "load": load, "copy": copy}[ROLE]()
