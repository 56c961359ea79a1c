/**
 * In a cluster of one node, every restart resets the partitions, which is normally reported as data loss. Nothing is
 * lost, however, if the old process saved a snapshot when it stopped and the new process loaded that same snapshot.
 *
 * To recognize this case, a stopping process stores a note that identifies the process and its snapshot. The note
 * decides only which event is raised. Without a note, a loss is reported.
 */

import type { DurableStore } from '../../kernel/durable-store.ts'
import type { NodeCore } from '../node-core.ts'
import { isAlone, type LosslessCheck } from './topology-events.ts'

const NOTE_KEY = 'node/last-stop'

/** Writes the note. Call it after the final snapshot of a stop was saved. Never rejects. */
export async function writeStopNote(store: DurableStore, core: NodeCore): Promise<void> {
  const { topology } = core.control
  const savesOnStop = core.options.snapshots?.onStop === true && core.snapshots?.status.state === 'running'
  if (!savesOnStop || topology === undefined || !isAlone(topology)) return
  const value = new TextEncoder().encode(noteOf(core.incarnation, core))
  await store.write([{ key: NOTE_KEY, value }], { sync: false }).catch(() => {})
}

/** Reads the note, and returns a check of whether a partition survived the restart without loss. Never rejects. */
export async function readLastStop(store: DurableStore, core: NodeCore): Promise<LosslessCheck> {
  const note = new TextDecoder().decode(await store.get(NOTE_KEY).catch(() => undefined))
  return (partition, incarnation) =>
    note === noteOf(incarnation, core) &&
    core.dataPlane?.replicator.replica(partition)?.restartedAt !== undefined &&
    // After any damage, a partition may have been loaded from an older snapshot and lack writes.
    core.ports.observer.events.list({ kinds: ['snapshot.unusable'] }).length === 0
}

function noteOf(incarnation: string, { snapshots }: NodeCore): string {
  return JSON.stringify({ incarnation, snapshotMs: snapshots?.status.lastMs })
}
