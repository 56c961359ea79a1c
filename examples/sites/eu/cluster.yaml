# The cluster of the example site `eu`. A real site has at least three nodes, each with a data directory.

name: eu

nodes:
  - {
      id: node1,
      address: '127.0.0.1:${EU_PORT:-7411}',
      http: '127.0.0.1:${EU_HTTP_PORT:-7511}',
      dataDir: none,
    }

# 64 partitions spread the keys evenly over up to 14 nodes. The number cannot change after the cluster's first start.
replication:
  partitions: 64

regions:
  sessions: { ttl: 30m, sites: { mode: copy } }
