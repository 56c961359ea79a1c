/** Conflicts between options, such as a replication factor above the number of nodes or a duplicate address. */

import { isLoopback, isWildcard } from '../kernel/address.ts'
import { mistakesIn } from '../topology/region-checks.ts'
import { SETTINGS } from '../topology/region-settings.ts'
import { accessContradictions } from './access.ts'
import { alertContradictions } from './alerts.ts'
import { authContradictions, needsTokens } from './auth.ts'
import { backlogOf } from './cluster-config.ts'
import { correctionOf } from './corrections.ts'
import { memoryLimitOf } from './default-memory.ts'
import { encryptionContradictions } from './encryption.ts'
import { type Exposure, exposure } from './exposure.ts'
import { factorOf, groupContradictions } from './groups.ts'
import { jobContradictions } from './jobs.ts'
import { name as nameKind } from './kinds.ts'
import { conflict, type Problem } from './problems.ts'
import { givenIn } from './regions.ts'
import { type ClusterFile, REGIONS_MAX } from './schema.ts'
import { tlsContradictions } from './tls.ts'

/** Finds conflicts between options. */
export function contradictions(file: ClusterFile): Problem[] {
  return [
    ...nodeContradictions(file),
    ...portContradictions(file),
    ...alertContradictions(file.alerts),
    ...replicationContradictions(file),
    ...groupContradictions(file),
    ...regionContradictions(file),
    ...backupContradictions(file),
    ...jobContradictions(file),
    ...encryptionContradictions(file.encryption),
    ...tlsContradictions(file.tls),
    ...authContradictions(file),
    ...accessContradictions(file),
    ...lockOut(file),
  ]
}

/**
 * Reports access rules that are configured without authentication. Such rules would deny everyone, because an anonymous
 * caller has no role.
 */
function lockOut({ access = [], auth, tls }: ClusterFile): Problem[] {
  if (access.length === 0 || tls !== undefined || needsTokens(auth)) return []
  return [
    {
      path: ['access'],
      message:
        ' would deny all callers, because no authentication is configured: add a `tls` section, or add tokens to `auth`',
    },
  ]
}

function backupContradictions({ backup }: ClusterFile): Problem[] {
  const storage = backup?.storage
  if (storage === undefined) return []
  const path = ['backup', 'storage']
  const needed = storage.type === 'directory' ? 'path' : 'bucket'
  const others =
    storage.type === 'directory' ? (['bucket', 'prefix', 'region', 'endpoint'] as const) : (['path'] as const)
  const problems: Problem[] = others
    .filter((option) => storage[option] !== undefined)
    .map((option) =>
      conflict([...path, option], storage[option], `the type is ${storage.type}; remove this option`),
    )
  if (storage[needed] === undefined)
    problems.push({
      path,
      message: ` has the type ${storage.type}, which needs a ${needed}`,
    })
  return problems
}

function nodeContradictions(file: ClusterFile): Problem[] {
  const { nodes } = file
  const problems: Problem[] = []
  const exposed = file.insecure ? undefined : exposure(file)
  for (const [index, node] of nodes.entries()) {
    const path = ['nodes', index, 'address']
    const { text, host, port } = node.address
    const sameId = nodes.findIndex(({ id }) => id === node.id)
    if (sameId < index) problems.push(conflict(['nodes', index, 'id'], node.id, duplicate(sameId, 'id')))
    const sameAddress = nodes.findIndex(({ address }) => key(address) === key(node.address))
    if (sameAddress < index) problems.push(conflict(path, text, duplicate(sameAddress, 'address')))
    if ((nodes.length > 1 || node.listen !== undefined) && isWildcard(host)) {
      const reason = `clients and other nodes cannot connect to a wildcard address. Use the host name or IP address of the machine, such as 10.0.0.5:${port}, or 127.0.0.1:${port} if all nodes run on one machine. To listen on all addresses, add \`listen: ${text}\``
      problems.push(conflict(path, text, reason))
    } else if (exposed !== undefined && !isLoopback(host)) {
      problems.push(conflict(path, text, unprotected(exposed)))
    }
  }
  return problems
}

/** Checks the nodes' `listen` and `http` addresses for port conflicts and unprotected network exposure. */
function portContradictions(file: ClusterFile): Problem[] {
  const exposed = file.insecure ? undefined : exposure(file)
  const taken = new Set(file.nodes.flatMap(({ address, listen }) => (listen ? [] : [key(address)])))
  return file.nodes.flatMap((node, index) =>
    (['listen', 'http'] as const).flatMap((option) => {
      const socket = node[option]
      if (socket === undefined) return []
      const path = ['nodes', index, option]
      if (exposed !== undefined && !isLoopback(socket.host))
        return [conflict(path, socket.text, unprotected(exposed))]
      // A port on a wildcard or loopback address conflicts only with other ports on the same machine, because nodes on
      // different machines may all listen on 127.0.0.1 or 0.0.0.0.
      const isOwn = isWildcard(socket.host) || (isLoopback(socket.host) && !isLoopback(node.address.host))
      // Treat each node that sets `listen` as a separate machine. Such nodes may run in containers on one host, where
      // they can all listen on the same internal port.
      const machine = node.listen === undefined ? node.address.host : node.address.text
      const port = key(isOwn ? { host: machine, port: socket.port } : socket)
      if (taken.has(port))
        return [conflict(path, socket.text, 'another `address`, `listen` or `http` has this port')]
      taken.add(port)
      return []
    }),
  )
}

function unprotected({ what, advice }: Exposure): string {
  return `this is not a loopback address, and ${what}. ${advice}, or use 127.0.0.1, or set \`insecure: true\` if everyone on that network may read and change all data`
}

function duplicate(index: number, option: string): string {
  return `nodes[${index}] already has this ${option}; each node needs its own`
}

function key({ host, port }: { host: string; port: number }): string {
  return `${host.toLowerCase()} ${port}`
}

function replicationContradictions(file: ClusterFile): Problem[] {
  const { nodes, replication, limits } = file
  const factor = factorOf(file)
  const problems: Problem[] = []
  if (factor > nodes.length) {
    const reason = `there ${nodes.length === 1 ? 'is 1 node' : `are ${nodes.length} nodes`}; add nodes or lower the factor`
    problems.push(conflict(['replication', 'factor'], factor, reason))
  }
  if ((replication.minInSync ?? 1) > factor) {
    const reason = `replication.factor is ${factor}, so quorum writes would always be rejected; lower it`
    problems.push(conflict(['replication', 'minInSync'], replication.minInSync, reason))
  }
  const path = ['replication', 'backlog']
  const backlog = backlogOf(file)
  if (backlog < limits.value) {
    const reason = `the backlog must be able to hold a value of ${limits.value} bytes (limits.value); raise it or lower limits.value`
    problems.push({ ...conflict(path, backlog, reason), related: ['limits', 'value'] })
  }
  const limitBytes = memoryLimitOf(file)
  if (backlog > limitBytes / 2) {
    const reason = `that is more than half of memory.limit (${limitBytes}); lower it or raise memory.limit`
    problems.push({ ...conflict(path, backlog, reason), related: ['memory', 'limit'] })
  }
  return problems
}

function regionContradictions(file: ClusterFile): Problem[] {
  const problems: Problem[] = []
  const names = Object.keys(file.regions)
  if (names.length > REGIONS_MAX) {
    problems.push({
      path: ['regions'],
      message: ` has ${names.length} entries; at most ${REGIONS_MAX} are allowed`,
    })
  }
  for (const [name, region] of Object.entries(file.regions)) {
    const path = ['regions', name]
    if (region.sites !== undefined && region.write !== undefined)
      problems.push(
        conflict([...path, 'write'], region.write, 'a region with `sites` cannot write to a database'),
      )
    if (nameKind.parse(name) === undefined) {
      problems.push({
        path,
        atKey: true,
        message: ` is not a valid region name; allowed: ${nameKind.allowed}`,
        hint: correctionOf(nameKind, name),
      })
    }
    const { group = 'default', minInSync } = region
    const factor = factorOf(file, group)
    for (const { setting, found, message } of mistakesIn(givenIn(region, name), region.write, factor))
      problems.push({ path: [...path, SETTINGS[setting].option], found, message })
    if (group !== 'default' && minInSync === undefined && (file.replication.minInSync ?? 1) > factor) {
      const reason = `its factor is ${factor} and minInSync is ${file.replication.minInSync}, so quorum writes would always be rejected; lower the region's minInSync`
      problems.push(conflict([...path, 'group'], group, reason))
    }
    if (region.maxEntries !== undefined && region.policy.maxItems !== undefined) {
      const message = 'maxEntries is also set and means the same; remove one of them'
      problems.push(conflict([...path, 'policy', 'maxItems'], region.policy.maxItems, message))
    }
  }
  return problems
}
