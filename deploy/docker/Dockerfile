# From the source:          docker build -f deploy/docker/Dockerfile -t psp-edge .
# With a program of yours:  docker build -f deploy/docker/Dockerfile -t psp-edge --build-context program=FOLDER .
#                           FOLDER has `pspd`, for example from `make release`, built for Debian 12 or older.
# Runs with a configuration at /etc/pspd/pspd.toml, secrets that the user 10001 can read, and a volume at /var/lib/pspd.

# Both are Debian 12. The first has the Rust of rust-toolchain.toml. `bases` makes both without a registry.
ARG BUILD_IMAGE=rust:1.100.1-slim-bookworm
ARG RUNTIME_IMAGE=debian:12.12-slim

FROM ${BUILD_IMAGE} AS source
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates g++ libclang-dev make \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .

FROM source AS build
RUN .ci/build release --bin pspd

# `--build-context program=FOLDER` takes the place of this stage, and nothing is compiled.
FROM scratch AS program
COPY --from=build /src/target/release/pspd /pspd

FROM ${RUNTIME_IMAGE}
# The scripts of the Helm chart use curl, jq and openssl.
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates curl jq libstdc++6 openssl \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 10001 pspd \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/pspd --shell /usr/sbin/nologin --no-create-home pspd \
 && install -d -o pspd -g pspd -m 0700 /var/lib/pspd
COPY --from=program --chmod=0755 /pspd /usr/local/bin/pspd
USER 10001:10001
# RocksDB's threads would each get an arena of the C library and keep it.
ENV MALLOC_ARENA_MAX=2
# Load balancers need time to notice a stop. A stop takes up to 28 seconds then: `docker run --stop-timeout 35`.
ENV PSPD_STOP__NOTICE=10s
VOLUME /var/lib/pspd
EXPOSE 7300/tcp 7300/udp 7400/tcp 7500/udp
STOPSIGNAL SIGTERM
ENTRYPOINT ["pspd"]
CMD ["serve", "--config", "/etc/pspd/pspd.toml"]
