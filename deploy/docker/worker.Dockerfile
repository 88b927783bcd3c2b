# The worker for hosted browsers:  docker build -f deploy/docker/worker.Dockerfile -t psp-edge-worker .
# docs/operate/workers.md says what its container needs. Rebuild it for each security update of Chromium.

ARG NODE_IMAGE=node:26-bookworm-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /opt/psp-edge
COPY gateway/clients/js .
# Playwright is only an optional peer of the package, so pruning would remove it.
RUN rm -rf dist \
 && npm ci --ignore-scripts --no-audit --no-fund \
 && npm run prepare \
 && mv node_modules/playwright-core /opt/ \
 && npm prune --omit=dev --ignore-scripts --no-audit --no-fund \
 && mv /opt/playwright-core node_modules/ \
 && chmod -R a+rX .

FROM ${NODE_IMAGE}
RUN apt-get update \
 && apt-get install -y --no-install-recommends bubblewrap ca-certificates chromium tini \
    fonts-liberation fonts-noto-cjk fonts-noto-color-emoji fonts-noto-core \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 10001 worker \
 && useradd --uid 10001 --gid 10001 --home-dir /tmp --shell /usr/sbin/nologin --no-create-home worker
COPY --from=build /opt/psp-edge /opt/psp-edge
USER 10001:10001
EXPOSE 7600/tcp
# tini reaps the processes that an ended sandbox leaves.
ENTRYPOINT ["tini", "--", "node", "/opt/psp-edge/dist/cli/main.js", "worker"]
CMD ["--listen", "0.0.0.0:7600"]
