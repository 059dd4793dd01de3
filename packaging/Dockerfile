# Builds an image that only contains the proxy. Run it from the root of the repository:
#   docker build --file packaging/Dockerfile --tag keyway .

FROM rust:1.95-slim-trixie AS build
WORKDIR /src
COPY . .
# The caches keep the dependencies, so that a change of the source only compiles the crates that it concerns.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --release --features samaritan-discovery --locked --package keyway && \
    cp target/release/keyway /usr/local/bin/

FROM debian:trixie-slim
COPY --from=build /usr/local/bin/keyway /usr/local/bin/keyway
# A new volume gets the owner of this directory.
RUN install --directory --owner=65532 --group=65532 --mode=700 /var/lib/keyway
# Other machines cannot connect to the loopback interface of the container. The proxy saves its slots and slot
# migrations in STATE_DIRECTORY.
ENV KEYWAY_LISTEN=0.0.0.0:19000 \
    KEYWAY_ADMIN=0.0.0.0:11080 \
    STATE_DIRECTORY=/var/lib/keyway
# The proxy needs no privileges.
USER 65532:65532
VOLUME /var/lib/keyway
EXPOSE 19000 11080
# Reading the model requires no password.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5s --retries=3 \
    CMD ["keyway", "admin", "--proxy", "127.0.0.1:11080", "model"]
# On SIGTERM, which docker sends, the proxy finishes requests in flight. Allow more time for this than
# `shutdown_timeout`: docker stop --timeout 30.
ENTRYPOINT ["keyway"]
CMD ["--help"]
