# A cluster with the regions that the catalogue uses: npm start -- --config examples/catalogue/cluster.yaml

name: catalogue

nodes:
  - { id: node1, address: '127.0.0.1:7401', http: '127.0.0.1:7501', zone: a }
  - { id: node2, address: '127.0.0.1:7402', http: '127.0.0.1:7502', zone: b }
  - { id: node3, address: '127.0.0.1:7403', http: '127.0.0.1:7503', zone: c }

# 64 partitions spread the keys evenly over up to 14 nodes. The number cannot change after the cluster's first start.
replication:
  partitions: 64

regions:
  products: { size: 64mb, policy: lru }
  views: { maxEntries: 100000 }
  limits: { maxEntries: 100000 }
