/**
 * Checks that no table (map, set or array) of an idle node refers to a client, session or node that no longer exists.
 *
 * All tables are searched automatically, so a new table normally needs no change in this file. A table that is keyed by
 * node index must be listed in `BY_NODE_INDEX`, because the search cannot tell that a plain number refers to a node.
 */

import type { NodeCore } from '../../../src/node/node-core.ts'
import { ClientSession } from '../../../src/server/client-session.ts'
import type { DataPlane } from '../../../src/server/data-plane.ts'
import { type Field, reachableTables } from './reachable-tables.ts'

/**
 * Matches the classes that the search skips: simulation classes, which refer to other machines, and classes whose keys
 * name cache entries or records on disk.
 */
const OUTSIDE = /^(Simulated\w+|VirtualTime|HostTask|End|Engine|CheckedStore)$/
/** Matches the ids of nodes, processes, disks and sessions, but not the padded epochs in the keys of topology changes. */
const IDS = /\bnode-\d+|(?<!register\/change\/)\b[0-9a-f]{16,32}\b/g
const STREAMS = 'ClientSessions.#sessions'
const BY_CLIENT_HOST = 'Shares.#byCaller'
/** The tables of the relay. The search must reach them, although they need no rule of their own. */
const OF_RELAY = ['Relay.#tunnels', 'Relay.#opening', 'ReachChecks.#checks']
const BY_NODE_INDEX = [
  'LogShipping.#peers',
  'LargeValueSender.#queues',
  'LargeValueReceiver.#stagesBySender',
  'MemoryQuotas.#accounts',
  'SyncSource.#busyUntilMs',
  'SyncSource.#largeWindows',
]
/**
 * The maps and sets that are allowed to refer to nodes that no longer exist. They are not leaks, because they do not
 * keep growing as more nodes leave.
 */
const REMEMBERING = [
  // These tables have a size limit. They remember ended processes on purpose, so that outdated messages are ignored.
  'MemberTable.#members',
  'RecordClaims.#refutedIncarnations',
  // These tables drop their old entries at the next topology change, handshake, node shutdown or vote.
  'GossipLiveness.#members',
  'DuplicateWatch.#greetings',
  'NodePhases.#stopping',
  'VoteChecks.#ballotsByNode',
  // A former coordinator keeps this table as it was. The method that adds to it also drops the removed nodes.
  'Absence.#histories',
]

export function departed({ topology }: DataPlane, core: NodeCore): string[] {
  const { tables, fields } = reachableTables(core, (object) => OUTSIDE.test(object.constructor?.name))
  const missing = [STREAMS, BY_CLIENT_HOST, ...OF_RELAY, ...BY_NODE_INDEX].filter(
    (name) => !tables.some((table) => table.name === name),
  )
  const streams = tables.flatMap(({ name, keys }) => (name === STREAMS ? keys : []))
  const members = topology.nodes.filter(({ state }) => state !== 'gone')
  const existingIds = new Set<string | undefined>([
    ...members.flatMap(({ nodeId, incarnation, diskId }) => [nodeId, incarnation, diskId]),
    ...streams.flatMap((stream) =>
      stream instanceof ClientSession ? [stream.hello?.session, stream.host] : [],
    ),
  ])
  const isDeparted = (name: string, key: unknown): boolean => {
    if (typeof key === 'number') return BY_NODE_INDEX.includes(name) && topology.nodes[key]?.state === 'gone'
    if (typeof key !== 'string') return false
    const ids: string[] = name === BY_CLIENT_HOST ? [key] : (key.match(IDS) ?? [])
    return ids.some((id) => !existingIds.has(id))
  }
  const problems = tables.flatMap(({ name, keys, values }) => {
    if (REMEMBERING.some((prefix) => name.startsWith(prefix))) return []
    return keys.flatMap((key, i) => {
      if ([key, values[i]].some((object) => fields.get(object)?.some(marksEnd)))
        return `keeps an ended session or stream in ${name}`
      return isDeparted(name, key) ? `keeps ${key} in ${name}` : []
    })
  })
  return [...missing.map((name) => `has no table ${name}`), ...new Set(problems)]
}

/** Returns whether a field marks its object as closed or ended. */
function marksEnd([name, value]: Field): boolean {
  return value === 'closed' || (value === true && /^#?(is|has)?(closed|released|ended|over)$/i.test(name))
}
