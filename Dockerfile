# The Trireme image: one binary, its shared libraries and CA certificates, without a shell. docs/docker.md describes it.
#   docker build -t trireme .

ARG RUST_IMAGE=rust:1.95-bookworm

FROM ${RUST_IMAGE} AS compile
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked --package trireme \
    && deploy/image/stage target/dist/trireme /staged

# To skip compilation, run deploy/image/stage on a binary, and pass the directory as `--build-context staged=DIR`.
FROM scratch AS staged
COPY --from=compile /staged /

FROM scratch
LABEL org.opencontainers.image.title="Trireme" \
      org.opencontainers.image.description="A RocketMQ-compatible message broker, replicated with Raft" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=staged /system /
# Group 0 can write the data directory, for platforms that assign an arbitrary user id.
COPY --from=staged --chown=3000:0 /data /var/lib
# Development setups admit the container's network, and the address from which Docker Desktop forwards published ports.
ENV PATH=/usr/bin \
    HOME=/var/lib/trireme \
    TRIREME_ADVERTISE=127.0.0.1 \
    TRIREME_NETWORKS="local;subnet;192.168.65.1"
# Numeric, so that Kubernetes can verify runAsNonRoot. RocketMQ's image uses the same id.
USER 3000:3000
WORKDIR /var/lib/trireme
VOLUME /var/lib/trireme
# The name server and the proxy of `trireme up`, and gRPC.
EXPOSE 9876 30901 8081
ENTRYPOINT ["trireme"]
CMD ["up"]
