/**
 * Warns about unknown properties in the options of a test cluster, at any depth. The compiler checks that the lists of
 * known names are complete.
 */

import type { NodeOptions } from '../control/node-options.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { isPromise, refuseUnknown } from '../kernel/option-checks.ts'
import { REGION_SETTINGS } from '../topology/region-settings.ts'
import { SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import type { TestRegion } from './test-regions.ts'

// biome-ignore format: lists of names
export const NAMES = {
  cluster: [
    'nodes', 'seed', 'site', 'beside', 'regions', 'node', 'eachNode', 'network', 'log', 'authenticator',
    'brokenRules', 'openStore', 'access',
  ],
  network: ['latencyMinMs', 'latencyMaxMs', 'slowShare', 'bufferBytes', 'receiveBytes'],
  node: [
    'access', 'clusterName', 'nodeId', 'address', 'zone', 'nodes', 'join', 'onMajorityLoss', 'membership',
    'rebalance', 'regions', 'partitionCount', 'replicationFactor', 'groups', 'memoryLimitBytes', 'memoryHighShare',
    'backlogBytes', 'lendsBacklog', 'clearedPerTurn', 'mediumBytesMax', 'network', 'replicaTimeoutMs', 'keyBytesMax',
    'valueBytesMax', 'sessionsMax', 'creditBytes', 'operationsMax', 'timeoutMaxMs', 'snapshots', 'jobs',
    'featureLevels',
  ],
  membership: [
    'probeIntervalMs', 'probeTimeoutMs', 'indirectProbes', 'pushPullIntervalMs', 'gossipIntervalMs', 'gossipFanOut',
    'retransmitMultiplier', 'suspicionMultiplier', 'awarenessMax', 'evidenceTtlMs', 'queueMax', 'membersMax',
  ],
  rebalance: [
    'joinSettleMs', 'repeatMs', 'planIntervalMs', 'replaceAfterMs', 'replaceAfterMaxMs', 'movesPerNodeMax',
    'repairsPerNodeMax',
  ],
  snapshots: ['intervalMs', 'onStop', 'stopTimeoutMs', 'keepFulls', 'bytesPerSecond'],
  rule: ['pattern', 'regions', 'channels', 'permissions', 'roles'],
  group: ['name', 'nodes', 'partitionCount', 'replicationFactor'],
  job: ['name', 'kind', 'schedule', 'timeZone', 'timeLimitMs', 'startWithinMs', 'spec'],
} as const

export function checkNodeOptions(node: Partial<NodeOptions> | undefined): void {
  if (!node) return
  refuseUnknown(node, NAMES.node, 'node')
  refuseUnknown(node.membership, NAMES.membership, 'node.membership')
  refuseUnknown(node.rebalance, NAMES.rebalance, 'node.rebalance')
  refuseUnknown(node.snapshots, NAMES.snapshots, 'node.snapshots')
  refuseUnknown(node.featureLevels, ['min', 'max'], 'node.featureLevels')
  if (node.featureLevels && node.featureLevels.max < SUPPORTED_LEVELS.min)
    throw invalidArgument(`node.featureLevels.max must be at least ${SUPPORTED_LEVELS.min}`)
  for (const rule of node.access ?? []) refuseUnknown(rule, NAMES.rule, 'node.access')
  for (const one of node.nodes ?? [])
    refuseUnknown(one, ['nodeId', 'address', 'zone', 'weight'], 'node.nodes')
  for (const group of node.groups ?? []) refuseUnknown(group, NAMES.group, 'node.groups')
  for (const job of node.jobs ?? []) refuseUnknown(job, NAMES.job, 'node.jobs')
  checkRegions(node.regions)
}

export function checkRegions(
  regions: readonly TestRegion[] | undefined,
  moreNames: readonly string[] = [],
): void {
  if (!Array.isArray(regions ?? []) || regions?.some((region) => !region || isPromise(region)))
    throw invalidArgument("regions must be an array, such as [{ name: 'users' }]")
  for (const region of regions ?? []) {
    refuseUnknown(
      region,
      ['name', 'group', 'sites', ...moreNames, ...REGION_SETTINGS],
      'a region of a test cluster',
    )
    refuseUnknown(region.sites, ['mode', 'source', 'onGap'], 'sites')
  }
}
