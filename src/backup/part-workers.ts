/**
 * The coordinator's view of the nodes that write a backup. Each node is asked to write the partitions of which it is
 * primary, and is then polled for its progress. Nodes exchange nothing else, because the results go to the backup
 * location.
 *
 * A node that is not polled for a while stops its work. If a node does not answer, its partitions are requested again,
 * either from the same node once it answers or from their new primaries.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { isUp, type Topology } from '../topology/topology.ts'
import type { WritePartsReply, WritePartsRequest } from '../wire/services/admin.ts'

/** Sends backup requests to any node, including the local node. */
export interface PartsPort {
  /** @throws CacheError UNAVAILABLE, TIMEOUT, NOT_READY if the node cannot be asked */
  writeParts(address: string, request: WritePartsRequest): Promise<WritePartsReply>
}

export interface PartWorkersOptions {
  readonly backup: string
  readonly place: string
  readonly bytesPerSecond: number
  readonly ports: PartsPort
  readonly clock: Clock
  readonly log: Log
  nextTask(): string
  /** Called when a node reports that it has stored `part`. */
  stored(part: string): void
}

interface Worker {
  readonly nodeId: string
  readonly address: string
  readonly task: string
  readonly partitions: ReadonlySet<number>
  readonly seen: Set<string>
  silentSinceMs: number | undefined
  reply: WritePartsReply | undefined
}

/**
 * If a node has not answered for this long, its task is abandoned, and its partitions are requested from their current
 * primaries.
 */
const SILENCE_MS = 10_000
/** The backup fails once a node has failed this many times in a row without storing a part. */
const FAILURES_MAX = 2
const AGAIN_MS = 1000
const AGAIN_MS_MAX = 10_000

export class PartWorkers {
  readonly #options: PartWorkersOptions
  readonly #workers = new Map<string, Worker>()
  /**
   * The backoff of each node after a failure, keyed by node id. `untilMs` is the time at which the node may be asked
   * again.
   */
  readonly #pauses = new Map<string, { untilMs: number; delayMs: number }>()
  /** The number of failures since each node last stored a part, keyed by node id. */
  readonly #failures = new Map<string, number>()
  /** The total entries and bytes of the finished tasks. */
  #entries = 0
  #rawBytes = 0
  /** The most recent error from any node. */
  lastError: CacheError | undefined

  constructor(options: PartWorkersOptions) {
    this.#options = options
  }

  /**
   * The entries and bytes that the nodes have processed so far. Data that was read twice because of a retry counts
   * twice.
   */
  get moved(): { readonly entries: number; readonly rawBytes: number; readonly partitions: number } {
    let { entries, rawBytes } = { entries: this.#entries, rawBytes: this.#rawBytes }
    let partitions = 0
    for (const { reply } of this.#workers.values()) {
      entries += reply?.entries ?? 0
      rawBytes += reply?.rawBytes ?? 0
      partitions += reply?.partitionsDone ?? 0
    }
    return { entries, rawBytes, partitions }
  }

  /**
   * Assigns missing partitions to their primaries and asks for progress. @throws CacheError if a retry would not help
   */
  async assignAndPoll(topology: Topology, missing: ReadonlySet<number>): Promise<void> {
    const nowMs = this.#options.clock.monotonicMs()
    const asked = new Set([...this.#workers.values()].flatMap(({ partitions }) => [...partitions]))
    const byNode = new Map<string, { address: string; partitions: number[] }>()
    for (const partition of missing) {
      const primary = topology.partitions[partition]?.primary ?? -1
      const node = topology.nodes[primary]
      if (node === undefined || !isUp(node.state) || asked.has(partition)) continue
      const { nodeId, address } = node
      if (this.#workers.has(nodeId) || (this.#pauses.get(nodeId)?.untilMs ?? 0) > nowMs) continue
      const work = byNode.getOrInsertComputed(nodeId, () => ({ address, partitions: [] }))
      work.partitions.push(partition)
    }
    for (const [nodeId, { address, partitions }] of byNode)
      this.#workers.set(nodeId, {
        nodeId,
        address,
        task: this.#options.nextTask(),
        partitions: new Set(partitions),
        seen: new Set(),
        silentSinceMs: undefined,
        reply: undefined,
      })
    await Promise.all([...this.#workers.values()].map((worker) => this.#ask(worker, nowMs)))
  }

  /** Asks all nodes to stop writing the backup. The promise resolves even if some nodes cannot be reached. */
  async cancel(): Promise<void> {
    const workers = [...this.#workers.values()]
    this.#workers.clear()
    await Promise.all(
      workers.map((worker) =>
        this.#options.ports
          .writeParts(worker.address, { ...this.#request(worker), cancel: true })
          .catch(() => {}),
      ),
    )
  }

  async #ask(worker: Worker, nowMs: number): Promise<void> {
    const { ports, log, backup } = this.#options
    const isNew = worker.reply === undefined
    let reply: WritePartsReply
    try {
      reply = await ports.writeParts(worker.address, {
        ...this.#request(worker),
        partitions: isNew ? [...worker.partitions] : [],
      })
      worker.silentSinceMs = undefined
    } catch (error) {
      this.lastError = toCacheError(error)
      worker.silentSinceMs ??= nowMs
      // Give up on the task if the node did not answer the very first request, or has been silent for SILENCE_MS. The
      // task's partitions can then be requested again.
      if (isNew || nowMs - worker.silentSinceMs > SILENCE_MS) this.#endTask(worker, nowMs, true)
      return
    }
    for (const part of reply.parts) {
      if (worker.seen.has(part)) continue
      worker.seen.add(part)
      this.#failures.delete(worker.nodeId)
      this.#options.stored(part)
    }
    if (reply.state === 'working') {
      this.#pauses.delete(worker.nodeId)
      worker.reply = reply
      return
    }
    const failed = reply.state === 'failed' || reply.state === 'busy'
    if (failed) {
      const error = errorOf(worker.nodeId, reply)
      this.lastError = error
      log.warn('a node could not write its part of a backup', {
        backup,
        node: worker.nodeId,
        code: error.code,
        reason: error.message,
      })
      if (reply.state === 'failed') this.#countFailure(worker.nodeId, error)
    }
    worker.reply = reply.state === 'done' ? reply : worker.reply
    this.#endTask(worker, nowMs, reply.state !== 'done' || worker.seen.size === 0)
  }

  /**
   * Counts a node's failure.
   * @throws `error` if a retry would not help
   */
  #countFailure(nodeId: string, error: CacheError): void {
    const failures = (this.#failures.get(nodeId) ?? 0) + 1
    this.#failures.set(nodeId, failures)
    if (NOT_RETRIED.includes(error.code) || failures >= FAILURES_MAX) throw error
  }

  #endTask(worker: Worker, nowMs: number, waits: boolean): void {
    const { nodeId, reply } = worker
    this.#workers.delete(nodeId)
    if (reply?.state === 'done') {
      this.#entries += reply.entries
      this.#rawBytes += reply.rawBytes
    }
    if (!waits) return
    const delayMs = Math.min(AGAIN_MS_MAX, 2 * (this.#pauses.get(nodeId)?.delayMs ?? AGAIN_MS / 2))
    this.#pauses.set(nodeId, { untilMs: nowMs + delayMs, delayMs })
  }

  #request({ task }: Worker): WritePartsRequest {
    const { backup, place, bytesPerSecond } = this.#options
    const share = bytesPerSecond === 0 ? 0 : Math.max(1, Math.floor(bytesPerSecond / this.#workers.size))
    return { task, backup, place, bytesPerSecond: share, partitions: [], cancel: false }
  }
}

/** The error codes that make the backup fail at once, because a retry on any node would fail in the same way. */
const NOT_RETRIED: readonly string[] = [
  'CONFIGURATION',
  'PERMISSION_DENIED',
  'INVALID_ARGUMENT',
  'UNSUPPORTED',
]

function errorOf(nodeId: string, { code, message }: WritePartsReply): CacheError {
  return new CacheError(code === '' ? 'INTERNAL' : code, `${nodeId}: ${message}`, { node: nodeId })
}
