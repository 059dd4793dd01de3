# The image of proxies and dashboards. Run this from the root of the repository:
#   docker build --file packaging/Dockerfile --tag keyway:0.5.0 .
# packaging/build makes the same image from the last stage, and creates `root` itself.

FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /src
RUN apt-get update && apt-get install --yes --no-install-recommends jq
COPY . .
# The caches keep the dependencies, so that a change of the source only compiles the crates that it concerns.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --release --locked --all-features --package keyway && \
    objcopy --strip-debug target/release/keyway /tmp/keyway && \
    packaging/licences >/tmp/dependencies.txt && \
    packaging/image-root /tmp/keyway /tmp/dependencies.txt /image

FROM scratch AS root
COPY --from=build /image /

FROM scratch
COPY --from=root / /
# A new volume gets the owner of this directory.
COPY --from=root --chown=65532:65532 /var/empty /var/lib/keyway
# Other machines cannot connect to the loopback interface of the container. A proxy saves its slots in
# STATE_DIRECTORY, and a dashboard its product.
ENV PATH=/usr/local/bin:/usr/bin \
    KEYWAY_LISTEN=0.0.0.0:19000 \
    KEYWAY_ADMIN=0.0.0.0:11080 \
    KEYWAY_DASHBOARD_LISTEN=0.0.0.0:18080 \
    STATE_DIRECTORY=/var/lib/keyway
LABEL org.opencontainers.image.title=Keyway \
      org.opencontainers.image.description="A sharding proxy for Redis and Valkey" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0"
USER 65532:65532
VOLUME /var/lib/keyway
EXPOSE 19000 11080 18080
# For a proxy, or else for a dashboard. Neither request needs a password.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5s --retries=3 \
    CMD ["sh", "-c", "keyway admin --proxy 127.0.0.1:11080 model || wget -qO- http://127.0.0.1:18080/healthz"]
# On SIGTERM, which docker sends, the proxy finishes requests in flight. Allow more time for this than
# `shutdown_timeout`: docker stop --timeout 30.
ENTRYPOINT ["keyway"]
CMD ["--help"]
