# The cluster that compose.yaml runs. Addresses are the names of the containers in their network.
# Every option, its range and its default: docs/reference/configuration.md

name: ringcache

# Between containers nothing is encrypted or authenticated: whoever is in this network may read and change everything.
insecure: true

# `httpUrl` is where compose.yaml publishes the dashboard.
nodes:
  - id: node1
    address: node1:7401
    http: 0.0.0.0:7501
    httpUrl: http://127.0.0.1:7501
    zone: a
    dataDir: /app/data
  - id: node2
    address: node2:7401
    http: 0.0.0.0:7501
    httpUrl: http://127.0.0.1:7502
    zone: b
    dataDir: /app/data
  - id: node3
    address: node3:7401
    http: 0.0.0.0:7501
    httpUrl: http://127.0.0.1:7503
    zone: c
    dataDir: /app/data

# 64 partitions spread the keys evenly over up to 14 nodes. The number is fixed when the cluster first starts.
replication:
  partitions: 64

snapshots:
  interval: 5m

regions:
  default: {}
