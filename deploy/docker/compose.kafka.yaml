# Adds the Kafka API: docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.kafka.yaml up
# Clients are sent to the mapped ports, so they must run on the host.
# For clients in the same network, remove QUORATE_KAFKA_ADVERTISE. For both kinds, see docs/kafka/listeners.md.
# To keep a compose file that was written for Kafka, see docs/kafka/compose.md.
services:
  n1:
    environment: {QUORATE_KAFKA: "true", QUORATE_KAFKA_ADVERTISE: "127.0.0.1:9092"}
    ports: ["127.0.0.1:9092:9092"]
  n2:
    environment: {QUORATE_KAFKA: "true", QUORATE_KAFKA_ADVERTISE: "127.0.0.1:9102"}
    ports: ["127.0.0.1:9102:9092"]
  n3:
    environment: {QUORATE_KAFKA: "true", QUORATE_KAFKA_ADVERTISE: "127.0.0.1:9112"}
    ports: ["127.0.0.1:9112:9092"]
