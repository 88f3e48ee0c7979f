"""confluent-kafka (librdkafka) with its default settings: confluent_app.py BROKERS SCENARIO"""

import sys
import time

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

BROKERS, SCENARIO = sys.argv[1:]
SETTINGS = {"bootstrap.servers": BROKERS, "enable.metrics.push": False}
TOPIC = f"confluent-{SCENARIO}"
WITHIN_S = 120
admin = AdminClient(SETTINGS)


def result(futures):
    (future,) = futures.values()
    return future.result(WITHIN_S)


def until(is_so):
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        assert time.monotonic() < deadline, "waited in vain"
        time.sleep(0.01)


def produce(numbers, settings=None):
    """Returns the number at each acknowledged (partition, offset)."""
    producer, places = Producer(SETTINGS | (settings or {})), {}

    def delivered(error, message):
        assert error is None, error
        places[message.partition(), message.offset()] = int(message.value())

    for number in numbers:
        producer.produce(TOPIC, f"{number:0100}", str(number), headers={"h": b"v"}, on_delivery=delivered)
    assert producer.flush(WITHIN_S) == 0 and len(places) == len(numbers)
    return places


def member(settings=None):
    consumer = Consumer(SETTINGS | {"group.id": TOPIC, "auto.offset.reset": "earliest"} | (settings or {}))
    consumer.subscribe([TOPIC])
    return consumer


def poll(consumers, places):
    for consumer in consumers:
        for message in consumer.consume(1000, 0.05):
            assert message.error() is None, message.error()
            place = message.partition(), message.offset()
            assert place not in places and message.headers() == [("h", b"v")], place
            places[place] = int(message.value())
    return places


def expect(consumers, expected):
    places = {}
    until(lambda: poll(consumers, places).keys() >= expected.keys())
    # By default the producer is not idempotent, so an election may make it write a record twice.
    assert places.items() >= expected.items() and set(places.values()) == set(expected.values())


def records():
    """A topic is created on first use. All compressions arrive, and the group's next member resumes after the last commit."""
    expected = {}
    for index, codec in enumerate(("none", "gzip", "snappy", "lz4", "zstd")):
        expected |= produce(range(index * 200, index * 200 + 200), {"compression.type": codec})
    for _ in range(2):
        consumer = member()
        expect([consumer], expected)
        consumer.close()
        expected = produce(range(1000, 1100), {"enable.idempotence": True})


def rebalance(strategy):
    """Two members share the partitions, and one takes all when the other leaves."""
    result(admin.create_topics([NewTopic(TOPIC, 4)]))
    settings = {"partition.assignment.strategy": strategy, "heartbeat.interval.ms": 100}
    members = []

    def settle(shares):
        until(lambda: not poll(members, {}) and [len(each.assignment()) for each in members] == shares)

    for shares in ([4], [2, 2]):
        members.append(member(settings))
        settle(shares)
    expect(members, produce(range(200), {"enable.idempotence": True}))
    described = result(admin.describe_consumer_groups([TOPIC]))
    assert [len(each.assignment.topic_partitions) for each in described.members] == [2, 2]
    members.pop().close()
    settle([4])
    expect(members, produce(range(200, 400)))
    members.pop().close()


def administration():
    def partitions():
        topic = admin.list_topics(timeout=WITHIN_S).topics.get(TOPIC)
        return len(topic.partitions) if topic else 0

    def retention():
        return result(admin.describe_configs([ConfigResource("topic", TOPIC)]))["retention.ms"].value

    result(admin.create_topics([NewTopic(TOPIC, 1, config={"retention.ms": "5000000"})]))
    produce(range(10), {"enable.idempotence": True})
    assert retention() == "5000000"
    change = ConfigEntry("retention.ms", "7000000", incremental_operation=AlterConfigOpType.SET)
    result(admin.incremental_alter_configs([ConfigResource("topic", TOPIC, incremental_configs=[change])]))
    until(lambda: retention() == "7000000")
    assert result(admin.delete_records([TopicPartition(TOPIC, 0, 4)])).low_watermark == 4
    result(admin.create_partitions([NewPartitions(TOPIC, 3)]))
    until(lambda: partitions() == 3)

    consumer = Consumer(SETTINGS | {"group.id": TOPIC})
    assert consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), WITHIN_S) == (4, 10)
    consumer.commit(offsets=[TopicPartition(TOPIC, 0, 7)], asynchronous=False)
    consumer.close()
    offsets = result(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(TOPIC)])).topic_partitions
    assert [(each.partition, each.offset) for each in offsets] == [(0, 7)]
    assert TOPIC in [group.group_id for group in admin.list_consumer_groups().result(WITHIN_S).valid]
    result(admin.delete_consumer_groups([TOPIC]))
    result(admin.delete_topics([TOPIC]))
    until(lambda: partitions() == 0)


def transactions():
    result(admin.create_topics([NewTopic(TOPIC, 1)]))
    producer, successor = (Producer(SETTINGS | {"transactional.id": TOPIC}) for _ in range(2))
    producer.init_transactions(WITHIN_S)
    for value, end in [("aborted", producer.abort_transaction), ("first", producer.commit_transaction), ("fenced", None)]:
        producer.begin_transaction()
        producer.produce(TOPIC, value)
        producer.flush(WITHIN_S)
        if end:
            end(WITHIN_S)
    successor.init_transactions(WITHIN_S)
    successor.begin_transaction()
    successor.produce(TOPIC, "last")
    successor.commit_transaction(WITHIN_S)
    try:
        refusal = producer.commit_transaction(WITHIN_S)
    except KafkaException as error:
        refusal = error.args[0].name()
    assert refusal == "_FENCED", refusal
    consumer = Consumer(SETTINGS | {"group.id": TOPIC})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    assert [message.value() for message in consumer.consume(2, WITHIN_S)] == [b"first", b"last"]


{
    "records": records,
    "eager": lambda: rebalance("range"),
    "cooperative": lambda: rebalance("cooperative-sticky"),
    "administration": administration,
    "transactions": transactions,
}[SCENARIO]()
