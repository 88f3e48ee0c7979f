"""kafka-python with its default settings: kafka_python_app.py BROKERS"""

import sys
import time

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic

BROKERS = sys.argv[1].split(",")
TOPIC = "kafka-python"
WITHIN_S = 120


def produce(numbers, **settings):
    """Returns the value at each acknowledged (partition, offset)."""
    producer = KafkaProducer(bootstrap_servers=BROKERS, **settings)
    values = [b"%0100d" % number for number in numbers]
    futures = [producer.send(TOPIC, value, key=value) for value in values]
    answers = [future.get(WITHIN_S) for future in futures]
    producer.close()
    return {(answer.partition, answer.offset): value for answer, value in zip(answers, values)}


def consume(count):
    consumer = KafkaConsumer(TOPIC, bootstrap_servers=BROKERS, group_id=TOPIC, auto_offset_reset="earliest")
    records, deadline = [], time.monotonic() + WITHIN_S
    while len(records) < count and time.monotonic() < deadline:
        records += [record for batch in consumer.poll(1000).values() for record in batch]
    first = TopicPartition(TOPIC, 0)
    assert consumer.offsets_for_times({first: 0})[first].offset == 0
    assert consumer.end_offsets([first])[first] == consumer.position(first)
    consumer.close()
    assert len(records) == count
    return {(record.partition, record.offset): record.value for record in records}


admin = KafkaAdminClient(bootstrap_servers=BROKERS)
admin.create_topics([NewTopic(TOPIC, 3, -1)])
assert produce(range(200)) == consume(200)
assert produce(range(200, 400), compression_type="gzip") == consume(200)
assert TOPIC in admin.list_topics()
assert sum(each.offset for each in admin.list_group_offsets(TOPIC)[TOPIC].values()) == 400
admin.delete_topics([TOPIC])
admin.close()
