# One node of a ringcache cluster. compose.yaml runs three.
#
#   docker build -t ringcache .
#   docker run --init --hostname node1 --stop-timeout 70 -p 127.0.0.1:7401:7401 -v ringcache:/app/data \
#     -v ./docker/one-node.yaml:/etc/ringcache/cluster.yaml:ro ringcache

FROM node:26-bookworm-slim AS build
WORKDIR /app
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY tsconfig.json tsconfig.build.json ./
COPY src ./src
COPY scripts/build-chunks.ts scripts/build-constants.ts scripts/build-lib.ts scripts/build-output.ts scripts/image-packages.ts scripts/manifest.ts ./scripts/
# `npm run check` checks the types.
RUN npx tsc -p tsconfig.build.json --noCheck && node scripts/build-lib.ts
RUN node scripts/image-packages.ts
RUN npm prune --omit=dev --ignore-scripts --no-audit --no-fund

FROM node:26-bookworm-slim
ENV NODE_ENV=production
ENV PATH=/app/bin:$PATH
WORKDIR /app
COPY --from=build /app/node_modules ./node_modules
COPY --from=build /app/dist ./dist
COPY package.json LICENSE ./
COPY proto ./proto
COPY scripts/healthcheck.mjs scripts/image-health.mjs ./scripts/
RUN mkdir bin && ln -s ../dist/cli/main.js bin/ringcache && chmod +x dist/cli/main.js
# Whoever the container runs as can write here, and nobody removes what belongs to others.
RUN mkdir data && chmod 1777 data
# A node's default data directory is beside its configuration.
RUN mkdir -p ../etc/ringcache && ln -s ../../app/data ../etc/ringcache/data
# A new volume takes its permissions from the folder at which it is mounted, as compose.yaml does here.
RUN mkdir -m 1777 ../etc/ringcache/backups
# The user `node`. Kubernetes can verify `runAsNonRoot` only for a number.
USER 1000:1000
EXPOSE 7401 7501
VOLUME /app/data
# A node listens at its own name; set RINGCACHE_ADDRESS where that is not the name of the container.
HEALTHCHECK --interval=5s --timeout=5s --start-period=20s --retries=3 \
  CMD node /app/scripts/image-health.mjs --timeout 3s --address "${RINGCACHE_ADDRESS:-$(hostname):7401}"
# SIGTERM stops the node in order; give it 10 s more than `snapshots.stopTimeout`.
STOPSIGNAL SIGTERM
# The young generation of Node.js would take up to 128 MB of memory.limit.
ENTRYPOINT ["node", "--max-semi-space-size=16", "/app/dist/cli/main.js"]
CMD ["start", "--config", "/etc/ringcache/cluster.yaml", "--node", "node1"]
