# A cluster with the regions that the shop uses: npm start -- --config examples/shop/cluster.yaml

name: shop

nodes:
  - { id: node1, address: '127.0.0.1:7401', http: '127.0.0.1:7501', zone: a }
  - { id: node2, address: '127.0.0.1:7402', http: '127.0.0.1:7502', zone: b }
  - { id: node3, address: '127.0.0.1:7403', http: '127.0.0.1:7503', zone: c }

# This number balances up to 14 nodes. It is fixed when the cluster first starts.
replication:
  partitions: 64

regions:
  # No budget: pages take the memory that is left. Coherent: no near cache keeps a price once its change has returned.
  pages: { coherent: true }
  # Within its budget a region loses nothing, however many pages there are.
  sessions: { size: 16mb }
  limits: { size: 8mb }
  # Only used with PostgreSQL. The cluster keeps each change of a cart until the database has it.
  carts: { write: behind, ttl: 1h }
