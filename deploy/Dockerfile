# An image that replaces apache/kafka: the same variables, paths and user id. See docs/how-to/containers.md.
#
#   docker build -f deploy/Dockerfile -t vltava:0.2.0 .
#   docker run -p 9092:9092 -p 9644:9644 -v vltava-data:/var/lib/kafka/data vltava:0.2.0
FROM rust:1.95-alpine AS build
RUN apk add --no-cache musl-dev make cmake perl clang
WORKDIR /source
COPY . .
# The image has the toolchain already; the file would fetch it again.
RUN rm -f rust-toolchain.toml && cargo build --profile dist --locked --package vltava --features all-connectors \
    --config profile.dist.strip=true --config profile.dist.debug=false \
 && install -D -m 0755 target/dist/vltava /out/vltava

FROM alpine:3.22 AS base
# Testcontainers starts the node from a bash script. The Helm chart reads a node's rack with curl.
# Connectors look up named time zones in tzdata.
RUN apk add --no-cache bash ca-certificates curl tzdata

# `./test --only kubernetes` builds this stage as it stands here, on stages `build` and `base` of its own.
FROM base
COPY --from=build /out/vltava /usr/local/bin/vltava
COPY deploy/image/ /etc/kafka/docker/
RUN ["/etc/kafka/docker/install"]
ENV PATH=/usr/local/bin:/usr/bin:/bin:/opt/kafka/bin
USER 1000:1000
VOLUME /var/lib/kafka/data
EXPOSE 9092 9644
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m CMD ["/etc/kafka/docker/health"]
ENTRYPOINT ["/etc/kafka/docker/entrypoint"]
CMD ["/etc/kafka/docker/run"]
