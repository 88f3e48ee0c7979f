# Three members on one machine: docker compose -f deploy/docker/compose.yaml up
name: quorate

x-node: &node
  image: quorate
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  restart: unless-stopped
  # A stopping node may take ten seconds to transfer its leaderships, and then closes its files.
  stop_grace_period: 30s
  healthcheck:
    # A linearizable read that needs the cluster's leader, and no shard.
    test: [CMD, quorate, member, list, --endpoints, "127.0.0.1:2379"]
    interval: 10s
    timeout: 6s
    start_period: 30s

x-settings: &settings
  QUORATE_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  QUORATE_LISTEN_PEER_URLS: http://0.0.0.0:2380
  QUORATE_INITIAL_CLUSTER: n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380
  QUORATE_INITIAL_CLUSTER_TOKEN: compose
  # The members share one machine, so each needs a budget.
  QUORATE_MEMORY: 1GiB

services:
  n1:
    <<: *node
    environment: {<<: *settings, QUORATE_NAME: n1, QUORATE_ADVERTISE_CLIENT_URLS: "http://n1:2379"}
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/quorate"]
  n2:
    <<: *node
    environment: {<<: *settings, QUORATE_NAME: n2, QUORATE_ADVERTISE_CLIENT_URLS: "http://n2:2379"}
    ports: ["127.0.0.1:2389:2379"]
    volumes: ["n2:/var/lib/quorate"]
  n3:
    <<: *node
    environment: {<<: *settings, QUORATE_NAME: n3, QUORATE_ADVERTISE_CLIENT_URLS: "http://n3:2379"}
    ports: ["127.0.0.1:2399:2379"]
    volumes: ["n3:/var/lib/quorate"]

volumes:
  n1:
  n2:
  n3:
