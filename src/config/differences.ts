/**
 * Finds the differences between cluster.yaml and the settings that the cluster uses. The file provides the initial
 * groups, regions, jobs and access rules when the cluster is created. After that, commands change them. Each reported
 * difference names the command that would apply the file.
 *
 * A difference is a warning if the cluster lacks a region, a group or a copy that the file specifies. Other differences
 * are informational, because they usually mean that a command has made the file out of date.
 */

import { isDeepStrictEqual } from 'node:util'
import { isSameNodes } from '../topology/placement/groups.ts'
import {
  CHANGEABLE_SETTINGS,
  DEFAULT_SETTINGS,
  FIXED_SETTINGS,
  formatSetting,
  type RegionSettings,
  SETTINGS,
  type SettingName,
  settingOf,
} from '../topology/region-settings.ts'
import { isLinked, type SiteSettings } from '../topology/sites.ts'
import type { NewGroup, Topology } from '../topology/topology.ts'
import type { FindingMessage } from '../wire/services/admin.ts'
import { type ClusterConfig, type RegionConfig, streamsFor } from './cluster-config.ts'
import { isSameAccess } from './grants.ts'
import { DEFAULT_GROUP } from './groups.ts'

export interface Difference extends Pick<FindingMessage, 'severity'> {
  /** The description of the difference, which completes a sentence that begins with "cluster.yaml ". */
  readonly text: string
}

/** The sections of cluster.yaml that a node reads at startup, so that edits need a restart. */
const READ_AT_START = [
  'insecure',
  'httpHosts',
  'auth',
  'tls',
  'memory',
  'limits',
  'snapshots',
  'backup',
  'audit',
  'encryption',
  'alerts',
  'log',
] as const
const REPLICATION_AT_START = ['network', 'replicaTimeoutMs', 'backlogBytes', 'onMajorityLoss'] as const

const NAMES_MAX = 10

/**
 * @param running the ids of the configured nodes that are not members of the cluster, although a process answers at
 * their address
 */
export function differences(
  config: ClusterConfig,
  topology: Topology,
  running: readonly string[] = [],
): Difference[] {
  return [
    ...nodeDifferences(config, topology, running),
    ...config.groups.flatMap((group) => groupDifferences(group, topology)),
    ...config.regions.flatMap((region) => regionDifferences(region, topology)),
    ...config.regions.flatMap((region) => siteDifferences(region, topology)),
    ...lacking('groups', config.groups, topology.groups),
    // The Redis proxy creates its regions when it needs them, also in a new cluster.
    ...lacking(
      'regions',
      config.regions,
      topology.regions.filter(({ name }) => !/^redis-\d+$/.test(name)),
    ),
    ...ruleDifferences(config, topology),
  ]
}

/**
 * Reports the sections of cluster.yaml that were edited since the node started. `started` is the configuration at that
 * time. The report omits the values, because some are secrets.
 */
export function edits(config: ClusterConfig, started: ClusterConfig, nodeId: string): Difference[] {
  const own = ({ nodes }: ClusterConfig): unknown => nodes.find(({ id }) => id === nodeId)
  const [now, before] = [withoutDerivedDefaults(config), withoutDerivedDefaults(started)]
  const edited: string[] = READ_AT_START.filter((name) => !isDeepStrictEqual(now[name], before[name]))
  if (REPLICATION_AT_START.some((name) => config.replication[name] !== started.replication[name]))
    edited.push('replication')
  if (!isDeepStrictEqual(own(config), own(started))) edited.push('nodes')
  if (edited.length === 0) return []
  return [
    info(
      `was edited in ${edited.join(', ')} since ${nodeId} started: restart the nodes one at a time, each after \`ringcache cluster safe --wait\``,
    ),
  ]
}

/**
 * Sets `streamsMax` to 0 if it has the default value that follows from `memory.limit`. Otherwise an edit of
 * `memory.limit` would also be reported as an edit of the `limits` section.
 */
function withoutDerivedDefaults(config: ClusterConfig): ClusterConfig {
  const { limits, memory } = config
  if (limits.streamsMax !== streamsFor(memory.limitBytes)) return config
  return { ...config, limits: { ...limits, streamsMax: 0 } }
}

function nodeDifferences(
  config: ClusterConfig,
  { nodes, ring }: Topology,
  running: readonly string[],
): Difference[] {
  const members = nodes.filter(({ state }) => state !== 'gone').map(({ nodeId }) => ({ name: nodeId }))
  const listed = config.nodes.map(({ id }) => ({ name: id }))
  const found = config.nodes.flatMap(({ id, weight, zone }) => {
    if (!members.some(({ name }) => name === id))
      return [
        info(
          running.includes(id)
            ? `lists ${id}, which runs but is no member: ${outsiderAdvice(id)}`
            : `lists ${id}, which is no member: run \`ringcache start --node ${id}\`, or remove it from the file`,
        ),
      ]
    const placed = ring.nodes.find(({ nodeId }) => nodeId === id)
    if (placed === undefined || placed.weight === 0 || (placed.weight === weight && placed.zone === zone))
      return []
    return [
      info(
        `gives ${id} the weight ${weight} and the zone ${zone}, and the cluster uses ${placed.weight} and ${placed.zone}: restart ${id}, then run \`ringcache cluster rebalance\``,
      ),
    ]
  })
  return [...found, ...lacking('nodes', listed, members)]
}

function outsiderAdvice(id: string): string {
  return `if it was decommissioned, stop it and remove it from the file. Otherwise its log or \`ringcache health --node ${id}\` says why`
}

function groupDifferences(group: NewGroup, { groups }: Topology): Difference[] {
  const { name, replicationFactor: factor, partitionCount, nodes = [] } = group
  const used = groups.find((one) => one.name === name)
  const nodesFlag = nodes.length === 0 ? [] : [`--nodes ${nodes.join(',')}`]
  if (used === undefined)
    return [missing('group', name, [`--factor ${factor}`, `--partitions ${partitionCount}`, ...nodesFlag])]
  const found: Difference[] = []
  const flags = [
    ...(factor === used.replicationFactor ? [] : [`--factor ${factor}`]),
    ...(isSameNodes(nodes, used.nodes ?? []) ? [] : [nodesFlag[0] ?? '--all-nodes']),
  ]
  if (flags.length > 0)
    found.push({
      severity: factor > used.replicationFactor ? 'warning' : 'info',
      text: `gives the group ${name} ${placingText(group)}, and the cluster uses ${placingText(used)}: ${remedy(`group alter ${name}`, flags)}`,
    })
  if (partitionCount !== used.partitionCount)
    found.push(
      info(
        `gives the group ${name} ${partitionCount} partitions, and the cluster uses ${used.partitionCount}: the number is fixed, so correct the file, or make another group with \`ringcache group create\``,
      ),
    )
  return found
}

function placingText({ replicationFactor, nodes }: NewGroup): string {
  return `the factor ${replicationFactor} on ${nodes?.join(',') ?? 'all nodes'}`
}

function regionDifferences(region: RegionConfig, { regions }: Topology): Difference[] {
  const { name } = region
  const used = regions.find((one) => one.name === name)
  if (used === undefined) {
    // The command names `minInSync` whenever the file does, because its default depends on the replication factor.
    const usual = { ...DEFAULT_SETTINGS, minInSync: region.hasDefaultMinInSync ? region.minInSync : 0 }
    return [missing('region', name, [...fixedFlags(region), ...flagsFrom(usual, region)])]
  }
  const [fixed, fixedNow] = [region, used].map((one) => fixedFlags(one).join(' ') || 'no such option')
  if (fixed !== fixedNow)
    return [
      {
        severity: 'warning',
        text: `gives the region ${name} settings that are fixed at its creation (${fixed}; the cluster has ${fixedNow}): correct the file, or make another region with \`ringcache region create\``,
      },
    ]
  const wanted = region.hasDefaultMinInSync ? { ...region, minInSync: used.minInSync } : region
  const flags = flagsFrom(used, wanted)
  if (flags.length === 0) return []
  return [
    info(
      `gives the region ${name} other settings than the cluster uses (${flagsFrom(wanted, used).join(' ')}): ${remedy(`region alter ${name}`, flags)}`,
    ),
  ]
}

function siteDifferences({ name, sites }: RegionConfig, { regions }: Topology): Difference[] {
  const region = regions.find((one) => one.name === name)
  if (sites === undefined || region === undefined) return []
  const flagsOf = ({ mode, source, onGap }: SiteSettings): string =>
    `--mode ${mode} --source ${source || 'all'} --on-gap ${onGap}`
  if (!isLinked(region.sites)) {
    const text = `gives the region ${name} sites, but it has no other site: ${remedy('site add SITE HOST:PORT', [`--region ${name}`, flagsOf(sites)])}`
    return [info(text)]
  }
  if (flagsOf(sites) === flagsOf(region.sites)) return []
  return [
    info(
      `gives the sites of the region ${name} other settings than they use (${flagsOf(region.sites)}): edit the file`,
    ),
  ]
}

/** Returns the command-line flags that change a region's settings from `before` to `after`. */
function flagsFrom(
  before: RegionSettings,
  after: RegionSettings,
  names: readonly SettingName[] = CHANGEABLE_SETTINGS,
): string[] {
  return names.flatMap((name) => {
    const value = settingOf(after, name)
    if (value === settingOf(before, name)) return []
    return value === true ? SETTINGS[name].flag : `${SETTINGS[name].flag} ${formatSetting(name, value)}`
  })
}

function fixedFlags({ group = DEFAULT_GROUP, ...region }: RegionConfig): string[] {
  const flags = flagsFrom(DEFAULT_SETTINGS, region, FIXED_SETTINGS)
  return group === DEFAULT_GROUP ? flags : [`--group ${group}`, ...flags]
}

/**
 * Compares the file's jobs, access rules and alerts with the cluster's. A job that the cluster lacks is not a
 * difference, because the cluster creates it automatically. If the cluster has no stored access rules, it uses the
 * file's rules, so that is not a difference either.
 */
function ruleDifferences({ jobs, access, alerts }: ClusterConfig, topology: Topology): Difference[] {
  const found: Difference[] = []
  const otherJobs = (topology.jobs?.jobs ?? []).filter((used) => !jobs.some((job) => isPartOf(job, used)))
  if (otherJobs.length > 0)
    found.push(
      info(`differs from the cluster in the jobs ${namesOf(otherJobs)}: ${remedy('jobs apply', [])}`),
    )
  const rules = topology.security?.rules ?? []
  if (rules.length > 0 && !isSameAccess(access, rules))
    found.push(
      info(
        'has other access rules than `ringcache access list` shows: change them with `ringcache cluster apply`, or with `ringcache access allow` and `deny`, or edit the file',
      ),
    )
  const otherAlerts = (topology.alerts ?? []).filter(
    (used) => !alerts.rules.some((rule) => isPartOf(rule, used)),
  )
  if (otherAlerts.length > 0)
    found.push(
      info(
        `differs from the cluster in the alerts ${namesOf(otherAlerts)}: undo them with \`ringcache alert remove\`, or edit the file`,
      ),
    )
  return found
}

function isPartOf(part: object, whole: object): boolean {
  return isDeepStrictEqual({ ...whole, ...part }, { ...whole })
}

type Named = readonly { readonly name: string }[]

function lacking(section: string, listed: Named, used: Named): Difference[] {
  const known = new Set(listed.map(({ name }) => name))
  const others = used.filter(({ name }) => !known.has(name))
  if (others.length === 0) return []
  return [
    info(
      `lacks ${section} that the cluster has (${namesOf(others)}): add those that a new cluster should have`,
    ),
  ]
}

function namesOf(all: Named): string {
  const names = all.slice(0, NAMES_MAX).map(({ name }) => name)
  return names.join(', ') + (all.length > NAMES_MAX ? ` and ${all.length - NAMES_MAX} more` : '')
}

function missing(kind: 'group' | 'region', name: string, flags: readonly string[]): Difference {
  const text = `has the ${kind} ${name}, which the cluster lacks: ${remedy(`${kind} create ${name}`, flags)}`
  return { severity: 'warning', text }
}

function remedy(command: string, flags: readonly string[]): string {
  return `run \`${['ringcache', command, ...flags].join(' ')}\`, or edit the file`
}

function info(text: string): Difference {
  return { severity: 'info', text }
}
