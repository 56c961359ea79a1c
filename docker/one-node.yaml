# The node of the Dockerfile's example. Every option, its range and its default: docs/reference/configuration.md

name: ringcache

# Nothing is encrypted or authenticated: whoever reaches the port may read and change everything.
insecure: true

# With `listen`, commands in the container find the node at their default address, 127.0.0.1:7401.
nodes:
  - { id: node1, address: 'node1:7401', listen: '0.0.0.0:7401' }

# 64 partitions spread the keys evenly over up to 14 nodes. The number is fixed when the cluster first starts.
replication:
  partitions: 64

snapshots:
  interval: 5m
