# The cluster of the example site `us`. A real site has at least three nodes, each with a data directory.

name: us

nodes:
  - {
      id: node1,
      address: '127.0.0.1:${US_PORT:-7421}',
      http: '127.0.0.1:${US_HTTP_PORT:-7521}',
      dataDir: none,
    }

# 64 partitions spread the keys evenly over up to 14 nodes. The number cannot change after the cluster's first start.
replication:
  partitions: 64

regions:
  sessions: { ttl: 30m, sites: { mode: copy } }
