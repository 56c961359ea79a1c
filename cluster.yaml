# A cluster of three nodes on this machine: `npm start` runs it.
# Every option, its range and its default: docs/reference/configuration.md

name: ringcache

# The nodes of the cluster. All of them read this same file.
nodes:
  - id: node1
    address: 127.0.0.1:7401
    http: 127.0.0.1:7501 # the dashboard, /metrics, /healthz and /readyz
    zone: a
  - id: node2
    address: 127.0.0.1:7402
    http: 127.0.0.1:7502
    zone: b
  - id: node3
    address: 127.0.0.1:7403
    http: 127.0.0.1:7503
    zone: c

replication:
  partitions: 64 # balances up to 14 nodes, and is fixed when the cluster first starts
  factor: 3 # copies of every entry
  durability: quorum # a write is acknowledged once two of the three hold it
  read: primary # and read where every write is known

# What one node may hold, copies for others included.
memory:
  limit: 1gb

# Regions divide the cache: each has its budget, its time to live and its eviction policy.
# Sizes count each entry once, in the whole cluster.
regions:
  default: {} # what is used when no region is named

  sessions:
    size: 64mb
    ttl: 30m

  products:
    size: 128mb
    maxEntries: 500000
    ttl: 1h
    policy: fifo
    read: nearest # a product may be a moment old
