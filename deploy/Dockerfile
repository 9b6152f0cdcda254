# A small image: one static program, a user without rights, nothing else.
#
#   docker build -f deploy/Dockerfile -t vltava .
#   docker run -p 9092:9092 -p 9644:9644 -v vltava-data:/data vltava
FROM rust:1.95-alpine AS build
RUN apk add --no-cache musl-dev make cmake perl clang ca-certificates
WORKDIR /source
COPY . .
# The image has the toolchain already; the file would fetch it again.
RUN rm -f rust-toolchain.toml && cargo build --profile dist --locked --package vltava --config profile.dist.strip=true --config profile.dist.debug=false \
 && install -D -m 0755 target/dist/vltava /out/vltava \
 && install -d -o 65532 -g 65532 /out/data

FROM scratch
COPY --from=build /out/vltava /vltava
# Whom the node trusts when it asks an identity provider.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
VOLUME /data
EXPOSE 9092 9644
STOPSIGNAL SIGTERM
ENTRYPOINT ["/vltava"]
# Clients reach the node under the name it advertises: set advertised.listeners when that is not this machine's localhost.
CMD ["serve", \
     "--set", "log.dirs=/data", \
     "--set", "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://127.0.0.1:9093", \
     "--set", "advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://127.0.0.1:9093", \
     "--set", "vltava.metrics.listener=0.0.0.0:9644"]
