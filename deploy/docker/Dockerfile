# docker build -f deploy/docker/Dockerfile -t quorate .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked --bin quorate

FROM debian:bookworm-slim
COPY --from=build /src/target/dist/quorate /usr/local/bin/quorate
# Commands for etcd's image work here too: under the name `etcd`, the program runs `quorate serve`.
RUN ln -s quorate /usr/local/bin/etcd
ENV QUORATE_DATA_DIR=/var/lib/quorate
VOLUME /var/lib/quorate
# 6379 and 6380 are open with --redis, 9092 with --kafka, and 8600 with --consul --listen-dns 0.0.0.0:8600.
EXPOSE 2379 2380 6379 6380 8600 8600/udp 9092
CMD ["quorate", "serve"]
