# Adds the service registry and its DNS: docker compose -f deploy/docker/compose.yaml -f deploy/docker/compose.consul.yaml up
# HTTP and TCP checks may reach 172.16.0.0/12, where Docker puts its first networks. Change it if your services are elsewhere.
x-settings: &settings
  QUORATE_CONSUL: "true"
  QUORATE_LISTEN_DNS: 0.0.0.0:8600
  QUORATE_PROBE_NETWORKS: 172.16.0.0/12

services:
  n1:
    environment: *settings
    ports: ["127.0.0.1:8600:8600/udp", "127.0.0.1:8600:8600/tcp"]
  n2:
    environment: *settings
    ports: ["127.0.0.1:8610:8600/udp", "127.0.0.1:8610:8600/tcp"]
  n3:
    environment: *settings
    ports: ["127.0.0.1:8620:8600/udp", "127.0.0.1:8620:8600/tcp"]
