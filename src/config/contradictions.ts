/** Conflicts between options, such as a replication factor above the number of nodes or a duplicate address. */

import { isLoopback, isWildcard } from '../kernel/address.ts'
import { accessContradictions } from './access.ts'
import { authContradictions, needsTokens } from './auth.ts'
import { backlogOf, factorOf } from './cluster-config.ts'
import { correctionOf } from './corrections.ts'
import { encryptionContradictions } from './encryption.ts'
import { exposure } from './exposure.ts'
import { jobContradictions } from './jobs.ts'
import { name as nameKind } from './kinds.ts'
import type { OptionPath, Problem } from './problems.ts'
import { type ClusterFile, REGIONS_MAX } from './schema.ts'
import { tlsContradictions } from './tls.ts'

/** Finds conflicts between options. */
export function contradictions(file: ClusterFile): Problem[] {
  return [
    ...nodeContradictions(file),
    ...replicationContradictions(file),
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

/** Rules of access where nobody can prove a role. */
function lockOut({ access = [], auth, tls }: ClusterFile): Problem[] {
  if (access.length === 0 || tls !== undefined || needsTokens(auth)) return []
  return [
    {
      path: ['access'],
      message:
        ' would lock everybody out, because nobody is asked for credentials: add the section `tls`, or tokens to `auth`',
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
    .map((option) => problem([...path, option], storage[option], `the type is ${storage.type}; leave it out`))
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
    const sameId = nodes.findIndex(({ id }) => id === node.id)
    if (sameId < index) {
      problems.push(
        problem(
          ['nodes', index, 'id'],
          node.id,
          `nodes[${sameId}] has this id already; give each node its own`,
        ),
      )
    }
    const sameAddress = nodes.findIndex(({ address }) => key(address) === key(node.address))
    if (sameAddress < index) {
      const path = ['nodes', index, 'address']
      problems.push(
        problem(
          path,
          node.address.text,
          `nodes[${sameAddress}] has this address already; give each node its own`,
        ),
      )
    }
    if (nodes.length > 1 && isWildcard(node.address.host)) {
      const { port } = node.address
      problems.push(
        problem(
          ['nodes', index, 'address'],
          node.address.text,
          'the other nodes and the clients need an address at which they reach this node. ' +
            `Write the name or IP address of its machine, such as 10.0.0.5:${port}, or 127.0.0.1:${port} if all run on one machine`,
        ),
      )
    } else if (exposed !== undefined && !isLoopback(node.address.host)) {
      problems.push(
        problem(
          ['nodes', index, 'address'],
          node.address.text,
          `this is beyond the loopback interface, where ${exposed.what}. ${exposed.advice}, ` +
            'or use 127.0.0.1, or write `insecure: true` when everybody in that network may read and change everything',
        ),
      )
    }
  }
  return problems
}

function key({ host, port }: { host: string; port: number }): string {
  return `${host.toLowerCase()} ${port}`
}

function replicationContradictions(file: ClusterFile): Problem[] {
  const { nodes, replication, memory, limits } = file
  const factor = factorOf(file)
  const problems: Problem[] = []
  if (factor > nodes.length) {
    problems.push(
      problem(
        ['replication', 'factor'],
        factor,
        `there ${nodes.length === 1 ? 'is 1 node' : `are ${nodes.length} nodes`}; list more nodes or lower it`,
      ),
    )
  }
  if (replication.minInSync > factor) {
    problems.push(problem(['replication', 'minInSync'], replication.minInSync, aboveFactor(factor)))
  }
  const path = ['replication', 'backlog']
  const backlog = backlogOf(file)
  if (backlog < limits.value) {
    const reason = `a value may have ${limits.value} bytes (limits.value), which the backlog has to hold; raise it or lower limits.value`
    problems.push({ ...problem(path, backlog, reason), related: ['limits', 'value'] })
  }
  if (backlog > memory.limit / 2) {
    const reason = `that is over half of the ${memory.limit} of memory.limit; lower it or raise memory.limit`
    problems.push({ ...problem(path, backlog, reason), related: ['memory', 'limit'] })
  }
  return problems
}

function regionContradictions(file: ClusterFile): Problem[] {
  const factor = factorOf(file)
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
    if (nameKind.parse(name) === undefined) {
      problems.push({
        path,
        atKey: true,
        message: ` is no name for a region; allowed: ${nameKind.allowed}`,
        hint: correctionOf(nameKind, name),
      })
    }
    if (region.minInSync !== undefined && region.minInSync > factor) {
      problems.push(problem([...path, 'minInSync'], region.minInSync, aboveFactor(factor)))
    }
    if (region.maxEntries !== undefined && region.policy.maxItems !== undefined) {
      const message = 'maxEntries says the same and is given, too; leave one of the two out'
      problems.push(problem([...path, 'policy', 'maxItems'], region.policy.maxItems, message))
    }
  }
  return problems
}

function aboveFactor(factor: number): string {
  return `there are ${factor} copies (replication.factor), so that quorum writes would always be refused; lower it`
}

function problem(path: OptionPath, found: unknown, message: string): Problem {
  return { path, found, message: `, but ${message}` }
}
