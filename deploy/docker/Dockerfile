# docker build -f deploy/docker/Dockerfile --build-arg QUORATE_COMMIT="$(git rev-parse HEAD)" -t quorate .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
ARG QUORATE_COMMIT=unknown
RUN cargo build --profile dist --locked --bin quorate

# With --target redis: an image for the compose files of Redis and Valkey, whose health checks run redis-cli.
FROM debian:bookworm-slim AS redis
COPY --from=build /src/target/dist/quorate /usr/local/bin/quorate
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/* && \
    ln -s quorate /usr/local/bin/redis-server && ln -s quorate /usr/local/bin/valkey-server && \
    ln -s /usr/bin/redis-cli /usr/local/bin/valkey-cli
WORKDIR /data
VOLUME /data
EXPOSE 6379
# A command may be only the server's arguments.
ENTRYPOINT ["sh", "-c", "case $1 in -* | *.conf) exec redis-server \"$@\" ;; *) exec \"$@\" ;; esac", "sh"]
CMD ["redis-server"]

FROM debian:bookworm-slim
COPY --from=build /src/target/dist/quorate /usr/local/bin/quorate
# Commands for etcd's image work here too: under the name `etcd`, the program runs `quorate serve`.
RUN ln -s quorate /usr/local/bin/etcd
ENV QUORATE_DATA_DIR=/var/lib/quorate
VOLUME /var/lib/quorate
# 6379 and 6380 are open with --redis, 9092 with --kafka, and 8600 with --consul --listen-dns 0.0.0.0:8600.
EXPOSE 2379 2380 6379 6380 8600 8600/udp 9092
CMD ["quorate", "serve"]
