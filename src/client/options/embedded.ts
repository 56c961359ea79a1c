/** The options of an embedded node and their validation. Names and units are those of cluster.yaml. */

import { parseAddress } from '../../kernel/address.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../../kernel/ids.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import { type Bytes, parseBytes } from '../../kernel/units.ts'
import { mistakesIn, refuseMistakes, settingsFrom } from '../../topology/region-checks.ts'
import {
  type NewRegion,
  newSettings,
  REGION_SETTINGS,
  type RegionSettings,
  SETTINGS,
} from '../../topology/region-settings.ts'
import type { TlsSources } from './tls-options.ts'

/**
 * A region of an embedded node, with the settings of `NewRegion` in `ringcache/admin`. They mean the same as in
 * cluster.yaml. If the region writes to a database (`write`), this process holds the only copy of writes that have not
 * reached the database yet.
 */
export interface EmbeddedRegion extends Omit<NewRegion, 'group'> {
  readonly name: string
}

export interface EmbeddedOptions {
  /** Regions in addition to `default`. A region named `default` replaces the built-in one. */
  readonly regions?: readonly EmbeddedRegion[]
  /**
   * The memory for the node's entries and its replication backlog. The application's own memory does not count. Default
   * 1 GiB, at least 16 MiB; at least 128 MiB with `join`.
   */
  readonly memory?: Bytes
  /**
   * Addresses of existing nodes. This process becomes a member of their cluster: it holds a share of the data and
   * serves other clients. The cluster defines the regions, so `regions` is not allowed.
   */
  readonly join?: readonly string[]
  /** Required with `join`: the address where clients and the other nodes reach this node, `host:port`. */
  readonly address?: string
  /** With `join`: the address on which this node listens, such as `0.0.0.0:7405`. Default: `address`. */
  readonly listen?: string
  /**
   * With `join`: the node's name, unique in the cluster and stable across restarts. Default: derived from `address`.
   */
  readonly nodeId?: string
  /** With `join`: the cluster's name. Default `ringcache`. */
  readonly cluster?: string
  /** With `join`: the failure zone of the node. Replicas are spread over distinct zones first. Default `default`. */
  readonly zone?: string
  /**
   * With `join`: the folder for persistent state. Default: none, so that the node joins as a new one after each
   * restart.
   */
  readonly dataDir?: string
  /**
   * With `join`: how this node authenticates to other nodes, and how clients authenticate to it. It has the form of the
   * section `auth` of cluster.yaml. By default the node has no secret and lets the other nodes verify its clients,
   * which therefore need the cluster's credentials. `{ mode: 'optional' }` admits every client.
   */
  readonly auth?: object
  /**
   * With `join` and `tls`: whether clients of this node need a certificate, as `tls.clients` in cluster.yaml. Default
   * `'optional'` with `auth`, else `'required'`.
   */
  readonly clients?: 'optional' | 'required'
  /**
   * With `join`: allows addresses beyond this machine without `tls` or `clients: 'required'`, although anyone who
   * reaches them can read and change everything.
   */
  readonly insecure?: boolean
}

/** The settings of a node that joins a cluster; `config` has the shape of cluster.yaml. */
export interface MemberSettings {
  readonly nodeId: string
  readonly address: string
  readonly join: readonly string[]
  readonly config: object
}

/** A validated EmbeddedRegion with all defaults. */
export interface EmbeddedRegionSettings extends RegionSettings {
  readonly name: string
}

const JOIN_ONLY_OPTIONS = [
  'address',
  'listen',
  'nodeId',
  'cluster',
  'zone',
  'dataDir',
  'auth',
  'clients',
  'insecure',
] as const
const EMBEDDED_OPTIONS = ['regions', 'memory', 'join', ...JOIN_ONLY_OPTIONS]
const REGION_OPTIONS = ['name', ...REGION_SETTINGS.map((name) => SETTINGS[name].option)]
const MEMORY_BYTES_MIN = 16 * 1024 * 1024

/** Returns all regions, including `default`. @throws CacheError INVALID_ARGUMENT naming the wrong option. */
export function resolveRegions(embedded: EmbeddedOptions): EmbeddedRegionSettings[] {
  refuseUnknown(embedded, EMBEDDED_OPTIONS, 'embedded')
  const misplacedOption = JOIN_ONLY_OPTIONS.find((name) => embedded[name] !== undefined)
  if (misplacedOption !== undefined)
    throw invalidArgument(
      `embedded.${misplacedOption} is for a node that joins a cluster: give embedded.join, too`,
    )
  const regionList: unknown = embedded.regions ?? []
  if (
    !Array.isArray(regionList) ||
    regionList.some((region) => typeof region !== 'object' || region === null)
  )
    throw invalidArgument("embedded.regions must be an array, such as [{ name: 'sessions', size: '64mb' }]")
  const regions = (regionList as readonly EmbeddedRegion[]).map(resolveRegion)
  const names = regions.map((region) => region.name)
  const duplicate = names.find((name, i) => names.indexOf(name) !== i)
  if (duplicate !== undefined)
    throw invalidArgument(`two embedded regions are named ${JSON.stringify(duplicate)}`)
  return names.includes('default') ? regions : [resolveRegion({ name: 'default' }), ...regions]
}

/**
 * Returns the settings for joining a cluster, or undefined if the node is a cluster of its own.
 * @throws CacheError INVALID_ARGUMENT naming the wrong option.
 */
export function resolveMember(embedded: EmbeddedOptions, tls?: TlsSources): MemberSettings | undefined {
  const { join, address, listen, cluster, zone, dataDir, auth, insecure } = embedded
  const { clients = auth === undefined ? 'required' : 'optional' } = embedded
  if (join === undefined) return undefined
  refuseUnknown(embedded, EMBEDDED_OPTIONS, 'embedded')
  if (
    !Array.isArray(join) ||
    join.length === 0 ||
    join.some((seed) => parseAddress(String(seed)) === undefined)
  )
    throw invalidArgument("embedded.join needs addresses of nodes of the cluster, such as ['127.0.0.1:7401']")
  if (typeof address !== 'string' || parseAddress(address) === undefined)
    throw invalidArgument(
      "a node that joins needs embedded.address, where the others reach it, such as '127.0.0.1:7405'",
    )
  if (embedded.regions !== undefined)
    throw invalidArgument('a node that joins has the regions of its cluster: leave embedded.regions out')
  if (tls !== undefined && (tls.ca === undefined || tls.cert === undefined))
    throw invalidArgument('a node that joins a cluster with TLS needs tls.ca, tls.cert and tls.key')
  if (tls === undefined && embedded.clients !== undefined)
    throw invalidArgument('embedded.clients sets whether clients need certificates: give the option tls, too')
  const nodeId = embedded.nodeId ?? address.replaceAll(/[^A-Za-z0-9]+/g, '-').replaceAll(/^-+|-+$/g, '')
  return {
    nodeId,
    address,
    join,
    config: {
      ...(cluster === undefined ? {} : { name: cluster }),
      nodes: [
        {
          id: nodeId,
          address,
          dataDir: dataDir ?? 'none',
          ...(listen === undefined ? {} : { listen }),
          ...(zone === undefined ? {} : { zone }),
        },
      ],
      ...(insecure === undefined ? {} : { insecure }),
      ...(tls === undefined ? {} : { tls: { ...tls, clients } }),
      ...(auth === undefined ? {} : { auth }),
      ...(embedded.memory === undefined ? {} : { memory: { limit: embedded.memory } }),
      log: { level: 'silent' },
    },
  }
}

/** Returns undefined when no limit is given. @throws CacheError INVALID_ARGUMENT. */
export function resolveMemoryBytes(embedded: EmbeddedOptions): number | undefined {
  if (embedded.memory === undefined) return undefined
  const bytes = parseBytes(embedded.memory, 'memory')
  if (bytes < MEMORY_BYTES_MIN)
    throw invalidArgument(`memory is ${JSON.stringify(embedded.memory)}; give at least '16mb'`)
  return bytes
}

function resolveRegion(region: EmbeddedRegion): EmbeddedRegionSettings {
  const { name } = region
  if (typeof name !== 'string' || !isName(name))
    throw invalidArgument(`an embedded region needs a name of ${NAME_ALLOWED}, not ${JSON.stringify(name)}`)
  refuseUnknown(region, REGION_OPTIONS, `region ${name}`)
  const settings = settingsFrom(region, name)
  refuseMistakes(mistakesIn(settings, settings.write, 1), name)
  return { name, ...newSettings(settings, 1) }
}
