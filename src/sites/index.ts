/** The entry point `ringcache/sites`, which keeps a region synchronized across independent clusters. */

export type { SiteLinkStatus } from '../wire/services/site-status.ts'
export type { Bus, BusConnection, BusContext, SiteClients } from './bus.ts'
export { type DirectSite, direct } from './direct.ts'
export { synchronizer } from './synchronizer.ts'
export type {
  ConflictingValue,
  ConflictVersions,
  Synchronizer,
  SynchronizerOptions,
  SynchronizerStatus,
  SyncOptions,
  SyncProgress,
  SyncSelection,
} from './synchronizer-types.ts'
