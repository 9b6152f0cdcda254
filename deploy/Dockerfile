# An image that replaces apache/kafka: the same variables, paths and user id. See docs/how-to/containers.md.
#
#   docker build -f deploy/Dockerfile --build-arg VLTAVA_COMMIT="$(git rev-parse --short=8 HEAD)" -t vltava:0.3.0 .
#   docker run -p 127.0.0.1:9092:9092 -p 127.0.0.1:9644:9644 -v vltava-data:/var/lib/kafka/data vltava:0.3.0
#
# deploy/release/build replaces the stage `build` with the release's binary.
FROM docker.io/library/rust:1.95-bookworm AS build
# For `vltava --version`. The build context has no Git history.
ARG VLTAVA_COMMIT
WORKDIR /source
COPY . .
# The image has the toolchain already; the file would fetch it again.
RUN rm -f rust-toolchain.toml && cargo build --profile dist --locked --package vltava --features all-connectors \
    --config profile.dist.strip=true --config profile.dist.debug=false \
 && install -D -m 0755 target/dist/vltava /out/vltava

FROM docker.io/library/debian:bookworm-slim AS base
# The health check and the Helm chart use curl. Connectors look up named time zones in tzdata. GSSAPI loads MIT's library.
# Health checks that were written for apache/kafka call `nc -z`, `wget` or `ps`. Debian's BusyBox lacks that flag.
RUN apt-get -q update \
 && DEBIAN_FRONTEND=noninteractive apt-get -q install -y --no-install-recommends \
    busybox ca-certificates curl libgssapi-krb5-2 netcat-openbsd tzdata \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* \
 && for name in $(busybox --list); do command -v "$name" >/dev/null || ln -s /bin/busybox "/usr/bin/$name"; done

# `./test --only kubernetes` builds this stage as it stands here, on stages `build` and `base` of its own.
FROM base
COPY --from=build /out/vltava /usr/local/bin/vltava
COPY deploy/image/ /etc/kafka/docker/
RUN ["/etc/kafka/docker/install"]
ENV PATH=/usr/local/bin:/usr/bin:/bin:/opt/kafka/bin
USER 1000:1000
VOLUME /var/lib/kafka/data
EXPOSE 8082 8181 9092 9644
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m CMD ["/etc/kafka/docker/health"]
ENTRYPOINT ["/etc/kafka/docker/entrypoint"]
CMD ["/etc/kafka/docker/run"]
