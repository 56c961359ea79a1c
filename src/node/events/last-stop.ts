/**
 * A restart of all copies of a partition resets it, which is normally reported as data loss. Nothing is lost, however,
 * if each process with a copy saved a snapshot when it stopped, and its successor loaded that same snapshot.
 *
 * To recognize this case, a stopping process stores a note that identifies the process and its snapshot. The notes
 * decide only which event is raised. Without a note, a loss is reported.
 */

import type { Topic } from '../../control/node-calls.ts'
import * as is from '../../kernel/shapes.ts'
import type { DurableStore } from '../../kernel/storage/durable-store.ts'
import { isUp } from '../../topology/topology.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeCore } from '../node-core.ts'

const NOTE_KEY = 'node/last-stop'
export const LAST_STOP_TOPIC: Topic<object, LastStop> = {
  name: 'lastStop',
  request: {},
  reply: { incarnation: is.optional(is.text) },
}
const CALL_TIMEOUT_MS = 5000

export interface LastStop {
  /** The earlier process of the node whose final snapshot the present one has loaded, if there is one. */
  readonly incarnation?: string
}

/** Writes the note. Call it after the final snapshot of a stop was saved. Never rejects. */
export async function writeStopNote(store: DurableStore, core: NodeCore): Promise<void> {
  if (core.options.snapshots?.onStop !== true || core.snapshots?.status.state !== 'running') return
  const note = { incarnation: core.incarnation, snapshotMs: core.snapshots.status.lastMs }
  const value = new TextEncoder().encode(JSON.stringify(note))
  await store.write([{ key: NOTE_KEY, value }], { sync: false }).catch(() => {})
}

/** Reads the note, and returns a function that compares it with the loaded snapshot. Never rejects. */
export async function readLastStop(store: DurableStore, core: NodeCore): Promise<() => LastStop> {
  const note: LastStop & { readonly snapshotMs?: number } = await store
    .get(NOTE_KEY)
    .then((bytes) => JSON.parse(new TextDecoder().decode(bytes)))
    .catch(() => ({}))
  // After any damage, a partition may have been loaded from an older snapshot and lack writes.
  const isIntact = (): boolean =>
    core.ports.observer.events.list({ kinds: ['snapshot.unusable'] }).length === 0
  return () => (note.snapshotMs === core.snapshots?.status.lastMs && isIntact() ? note : {})
}

/** Asks all running nodes for the processes whose final snapshots they have loaded. Never rejects. */
export async function orderlyStops({ control }: NodeContext): Promise<ReadonlySet<string | undefined>> {
  const running = control.topology?.nodes.filter(({ state }) => isUp(state)) ?? []
  const ask = (nodeId: string): Promise<LastStop> =>
    control.calls.call(nodeId, LAST_STOP_TOPIC, {}, { timeoutMs: CALL_TIMEOUT_MS }).catch(() => ({}))
  const stops = await Promise.all(running.map(({ nodeId }) => ask(nodeId)))
  return new Set(stops.map(({ incarnation }) => incarnation))
}
