apiVersion: v2
name: quorate
description: A distributed database for the clients of etcd, Redis, Kafka and Consul
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
