/** `ringcache/testing`: runs a whole cluster in one process, on virtual time, for the tests of applications. */

export type { BootstrapRegion, NodeOptions } from '../control/node-options.ts'
export {
  type DataStoreContractOptions,
  type DataStoreTest,
  dataStoreContract,
} from './data-store-contract.ts'
export {
  type HistoryOperation,
  HistoryRecorder,
  historyLine,
  parseHistory,
} from './history.ts'
export { checkLinearizability, describeViolation, type LinearizabilityReport } from './linearizability.ts'
export { type MemoryDataStore, memoryStore } from './memory-data-store.ts'
export type { NetworkOptions } from './simulated-network.ts'
export { createTestCluster, TestCluster, type TestClusterOptions, type TestNode } from './test-cluster.ts'
export type { TestRegion } from './test-regions.ts'
export { VirtualTime } from './virtual-time.ts'
