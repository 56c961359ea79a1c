/** `ringcache/admin`: monitors and administers a cluster from code. */

export type { NewRegion, RegionChanges } from '../topology/region-settings.ts'
export type {
  AlertMessage,
  BigKeyMessage,
  ClientMessage,
  FailoverReply,
  ForceRecoveryReply,
  GroupMessage,
  HotKeyMessage,
  NodeViewMessage,
  RebalanceReply,
  RegionMessage,
  SlowCallMessage,
} from '../wire/services/admin.ts'
export type { AdvisedSize, RegionAdvice } from '../wire/services/admin-curves.ts'
export type { KeyMessage } from '../wire/services/admin-inspection.ts'
export type { Admin, Health } from './admin.ts'
export type { AdminAlerts, AlertChanges } from './alerts.ts'
export type { Distribution, Metrics } from './analytics.ts'
export type { AdminBackups, BackupOptions, RestoreOptions } from './backups.ts'
export { type AdminOptions, connectAdmin } from './connect.ts'
export type { ClusterEvent, Events } from './events.ts'
export type { SilentNode } from './every-node.ts'
export type { AdminGroups, GroupChanges, NewGroup } from './groups.ts'
export type { BigKey, Clients, HotKey, HotKeyOptions, Listing, SlowCall } from './inspection.ts'
export type { AdminJobs } from './jobs.ts'
export type { FailoverResult } from './moves.ts'
export type { AdminRegions, RegionUsage } from './regions.ts'
export { type AddSiteOptions, addSite } from './sites/add-site.ts'
export type { AdminSites } from './sites/admin-sites.ts'
export { promoteSite, type RemoveSiteOptions, removeSite } from './sites/remove-site.ts'
export type { Emptying, Site, SiteOptions, SiteOutcome } from './sites/site.ts'
export type { ClusterStatus } from './status.ts'
export type { VerifiedReplicas, VerifyOptions, VerifyProgress } from './verify.ts'
