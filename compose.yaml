# Three nodes in one network: `docker compose up --build --wait`.
#
# Applications in the same network connect to node1:7401. On the host, give the client all three published addresses,
# 127.0.0.1:7401 to 7403. Each of them also answers unary calls for any key:
#
#   grpcurl -plaintext -d '{"key": "visits"}' 127.0.0.1:7402 ringcache.v1.Cache/Increment
#
# The dashboards of the nodes are at http://127.0.0.1:7501, 7502 and 7503.
#
# Traffic is neither encrypted nor authenticated (`insecure: true`), so the ports are published on the loopback interface only.
# To change that, run `ringcache cert init -c docker/cluster.yaml` first, and delete `insecure: true` there. The user of the
# containers (1000) has to be able to read the keys in docker/certs.

name: ringcache

x-node: &node # node1 builds it for all.
  image: ringcache
  pull_policy: never
  restart: unless-stopped
  # Passes signals on from the first moment; Node.js itself needs some milliseconds until it can take one as the first process.
  init: true
  # A node waits up to a minute for its last snapshot (`snapshots.stopTimeout`).
  stop_grace_period: 70s
  # Commands find cluster.yaml here: `docker compose exec node1 ringcache status`.
  working_dir: /etc/ringcache

services:
  node1:
    <<: *node
    build: .
    hostname: node1
    command: [start, --config, /etc/ringcache/cluster.yaml, --node, node1]
    volumes: ['./docker:/etc/ringcache:ro', 'node1:/app/data', 'backups:/etc/ringcache/backups']
    ports: ['127.0.0.1:7401:7401', '127.0.0.1:7501:7501']
  node2:
    <<: *node
    hostname: node2
    command: [start, --config, /etc/ringcache/cluster.yaml, --node, node2]
    volumes: ['./docker:/etc/ringcache:ro', 'node2:/app/data', 'backups:/etc/ringcache/backups']
    ports: ['127.0.0.1:7402:7401', '127.0.0.1:7502:7501']
  node3:
    <<: *node
    hostname: node3
    command: [start, --config, /etc/ringcache/cluster.yaml, --node, node3]
    volumes: ['./docker:/etc/ringcache:ro', 'node3:/app/data', 'backups:/etc/ringcache/backups']
    ports: ['127.0.0.1:7403:7401', '127.0.0.1:7503:7501']

# The topology, the snapshots and the backups outlive the containers. `docker compose down --volumes` deletes them.
volumes:
  node1:
  node2:
  node3:
  # All nodes share it: `docker compose exec node1 ringcache backup create --to ./backups`.
  backups:
