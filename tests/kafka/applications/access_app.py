"""confluent-kafka and kafka-python as users with SCRAM and ACLs. The arguments are a broker, and the password of root."""

import sys

import kafka
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

BROKER, SECRET = sys.argv[1:]
USER, PASSWORD = "app", "pässword"
WITHIN_S = 120


def settings(user: str, password: str, mechanism: str) -> dict[str, str | bool]:
    login = {"sasl.username": user, "sasl.password": password, "sasl.mechanism": mechanism}
    return {"bootstrap.servers": BROKER, "security.protocol": "SASL_PLAINTEXT", "enable.metrics.push": False, **login}


def await_all(futures: dict) -> list:
    return [future.result(WITHIN_S) for future in futures.values()]


admin = AdminClient(settings("root", SECRET, "SCRAM-SHA-512"))
infos = [ScramCredentialInfo(it, 4096) for it in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512)]
await_all(admin.alter_user_scram_credentials([UserScramCredentialUpsertion(USER, it, PASSWORD.encode()) for it in infos]))
assert len(admin.describe_user_scram_credentials().result(WITHIN_S)[USER].scram_credential_infos) == 2
rules = [("TOPIC", "WRITE"), ("TOPIC", "READ"), ("TOPIC", "CREATE"), ("GROUP", "READ")]
acls = [AclBinding(kind, "app-", "PREFIXED", f"User:{USER}", "*", operation, "ALLOW") for kind, operation in rules]
await_all(admin.create_acls(acls))
own = AclBindingFilter("ANY", None, "ANY", f"User:{USER}", None, "ANY", "ANY")
assert sorted(admin.describe_acls(own).result(WITHIN_S)) == sorted(acls)

app = settings(USER, PASSWORD, "SCRAM-SHA-256")
producer, outcomes = Producer(app | {"enable.idempotence": True}), {}
for topic in "app-events", "orders":
    producer.produce(topic, b"first", on_delivery=lambda error, it: outcomes.update({it.topic(): error and error.code()}))
producer.flush(WITHIN_S)
assert outcomes == {"app-events": None, "orders": KafkaError.TOPIC_AUTHORIZATION_FAILED}, outcomes
assert list(AdminClient(app).list_topics(timeout=WITHIN_S).topics) == ["app-events"]

python_app = {"bootstrap_servers": BROKER, "security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "SCRAM-SHA-512"}
python_producer = kafka.KafkaProducer(**python_app, sasl_plain_username=USER, sasl_plain_password=PASSWORD)
assert python_producer.send("app-events", b"second").get(WITHIN_S).offset == 1
python_producer.close()

consumer = Consumer(app | {"group.id": "app-readers", "auto.offset.reset": "earliest"})
consumer.subscribe(["app-events"])
assert [it.value() for it in consumer.consume(2, WITHIN_S)] == [b"first", b"second"]
consumer.commit(asynchronous=False)
assert len(await_all(admin.delete_acls([own]))[0]) == len(acls)
try:
    refusal = consumer.poll(WITHIN_S).error()
except KafkaException as error:
    refusal = error.args[0]
assert refusal.code() in (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.GROUP_AUTHORIZATION_FAILED), refusal
consumer.close()
