# docker build -f deploy/docker/Dockerfile --build-arg QUORATE_COMMIT="$(git rev-parse HEAD)" -t quorate .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
ARG QUORATE_COMMIT=unknown
RUN cargo build --profile dist --locked --bin quorate && deploy/docker/rootfs.sh target/dist/quorate /rootfs

# With --target redis: an image for the compose files of Redis and Valkey, whose health checks run redis-cli.
FROM debian:bookworm-slim AS redis
COPY --from=build /rootfs/usr/local/bin/quorate /usr/local/bin/quorate
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/* && \
    ln -s quorate /usr/local/bin/redis-server && ln -s quorate /usr/local/bin/valkey-server && \
    ln -s /usr/bin/redis-cli /usr/local/bin/valkey-cli && install -d -o 65532 -g 65532 /data
USER 65532:65532
WORKDIR /data
VOLUME /data
EXPOSE 6379
# A command may be only the server's arguments.
ENTRYPOINT ["sh", "-c", "case $1 in -* | *.conf) exec redis-server \"$@\" ;; *) exec \"$@\" ;; esac", "sh"]
CMD ["redis-server"]

# With --build-context build=DIR, the files come from DIR/rootfs, and no registry is needed.
FROM scratch AS node
COPY --from=build /rootfs /
COPY --from=build --chown=65532:65532 /rootfs/var/empty /var/lib/quorate
# With the second variable, a volume at ETCD_DATA_DIR wins while this folder is empty.
ENV PATH=/usr/local/bin:/bin QUORATE_DATA_DIR=/var/lib/quorate QUORATE_IMAGE_DATA_DIR=/var/lib/quorate
USER 65532:65532
VOLUME /var/lib/quorate
# 6379 and 6380 are open with --redis, 9092 with --kafka, and 8600 with --consul --listen-dns 0.0.0.0:8600.
EXPOSE 2379 2380 6379 6380 8600 8600/udp 9092
CMD ["quorate", "serve"]

# With --target kafka: an image for the compose files of Kafka. A new volume takes its owner from the folder that it is mounted at.
FROM node AS kafka
COPY --from=build --chown=65532:65532 /rootfs/var/empty /var/lib/kafka
COPY --from=build --chown=65532:65532 /rootfs/var/empty /var/lib/kafka/data
COPY --from=build --chown=65532:65532 /rootfs/var/empty /bitnami
COPY --from=build --chown=65532:65532 /rootfs/var/empty /bitnami/kafka
COPY --from=build --chown=65532:65532 /rootfs/var/empty /bitnami/kafka/data
COPY --from=build --chown=65532:65532 /rootfs/var/empty /tmp/kafka-logs
COPY --from=build --chown=65532:65532 /rootfs/var/empty /tmp/kraft-combined-logs
ENV QUORATE_KAFKA=true

# The last stage is the default.
FROM node
