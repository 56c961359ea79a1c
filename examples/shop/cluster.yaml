# A cluster with the regions that the shop uses: npm start -- --config examples/shop/cluster.yaml

name: shop

nodes:
  - { id: node1, address: '127.0.0.1:7401', http: '127.0.0.1:7501', zone: a }
  - { id: node2, address: '127.0.0.1:7402', http: '127.0.0.1:7502', zone: b }
  - { id: node3, address: '127.0.0.1:7403', http: '127.0.0.1:7503', zone: c }

# 64 partitions spread the keys evenly over up to 14 nodes. The number cannot change after the cluster's first start.
replication:
  partitions: 64

regions:
  # Pages have no size limit, and use the remaining memory. `coherent` ensures that no near cache still has the old
  # price once a price change has completed.
  pages: { coherent: true }
  # A region that stays within its `size` loses no entries to eviction, however many pages are cached.
  sessions: { size: 16mb }
  limits: { size: 8mb }
  # This region is used only with PostgreSQL. The cluster keeps each change of a cart until the database has stored it.
  carts: { write: behind, ttl: 1h }
