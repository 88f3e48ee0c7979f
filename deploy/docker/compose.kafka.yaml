# Adds the Kafka API: docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.kafka.yaml up
# Clients on the host connect to 127.0.0.1:9092, and clients in the same network to n1:29092.
services:
  n1:
    environment:
      QUORATE_KAFKA: "true"
      QUORATE_KAFKA_LISTEN: HOST://:9092,NETWORK://:29092
      QUORATE_KAFKA_ADVERTISE: HOST://127.0.0.1:9092,NETWORK://n1:29092
      QUORATE_KAFKA_PROTOCOLS: HOST:PLAINTEXT,NETWORK:PLAINTEXT
    ports: ["127.0.0.1:9092:9092"]
  n2:
    environment:
      QUORATE_KAFKA: "true"
      QUORATE_KAFKA_LISTEN: HOST://:9092,NETWORK://:29092
      QUORATE_KAFKA_ADVERTISE: HOST://127.0.0.1:9102,NETWORK://n2:29092
      QUORATE_KAFKA_PROTOCOLS: HOST:PLAINTEXT,NETWORK:PLAINTEXT
    ports: ["127.0.0.1:9102:9092"]
  n3:
    environment:
      QUORATE_KAFKA: "true"
      QUORATE_KAFKA_LISTEN: HOST://:9092,NETWORK://:29092
      QUORATE_KAFKA_ADVERTISE: HOST://127.0.0.1:9112,NETWORK://n3:29092
      QUORATE_KAFKA_PROTOCOLS: HOST:PLAINTEXT,NETWORK:PLAINTEXT
    ports: ["127.0.0.1:9112:9092"]
