# Adds the Redis API: docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.redis.yaml up
# Cluster clients are sent to n1:6380 and so on, so they must run in the same network.
services:
  n1:
    environment: {QUORATE_REDIS: "true"}
    ports: ["127.0.0.1:6379:6379"]
  n2:
    environment: {QUORATE_REDIS: "true"}
    ports: ["127.0.0.1:6389:6379"]
  n3:
    environment: {QUORATE_REDIS: "true"}
    ports: ["127.0.0.1:6399:6379"]
