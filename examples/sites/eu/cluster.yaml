# The site eu of examples/sites. A real site has three nodes or more, and a data directory for each.

name: eu

nodes:
  - {
      id: node1,
      address: '127.0.0.1:${EU_PORT:-7411}',
      http: '127.0.0.1:${EU_HTTP_PORT:-7511}',
      dataDir: none,
    }

# This number balances up to 14 nodes. It is fixed when the cluster first starts.
replication:
  partitions: 64

regions:
  sessions: { ttl: 30m, sites: { mode: copy } }
