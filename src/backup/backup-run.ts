/**
 * Coordinates one backup of the whole cluster. Any node can be the coordinator.
 *
 * ```
 * begun.json ─► parts, written by the primaries ─► all partitions stored ─► all parts checked ─► manifest.json
 * ```
 *
 * - The whole state of a run is stored in the backup location. Another run with the same name resumes from that state
 *   (docs/internals/decisions/0015).
 * - If a partition changes its primary or its part fails, the partition is requested again from its current primary.
 * - A part is accepted if this node can see the part's object with its full length. A partition is accepted if it was
 *   captured in the epoch that it had when the run began, or in a later epoch. The partition then contains every write
 *   that was acknowledged before the run.
 * - That guarantee does not hold for a partition that has lost its replicas and restarted during the run. The manifest
 *   counts such partitions, and the run fails. The manifest is still written, because the backup may be the only
 *   remaining copy of the other partitions.
 * - The run fails after `stallMs` without progress.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, throwIfAborted } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { SealedWith } from '../security/sealer.ts'
import type { BackupStore } from '../snapshot/backup-store.ts'
import type { Topology } from '../topology/topology.ts'
import {
  type BackupBeginning,
  type BackupManifest,
  type BackupPart,
  beginningName,
  checkBackupName,
  FORMAT_MIN,
  findDescribed,
  lossOf,
  manifestName,
  type PartRecord,
  partDataName,
  partRecordName,
  partsPrefix,
  writeDescribed,
} from './backup-manifest.ts'
import { callOptions, findManifest } from './backup-reader.ts'
import type { BackupProgress, BackupSpec, RunOptions } from './cluster-backups.ts'
import { type PartsPort, PartWorkers } from './part-workers.ts'

export interface BackupRunPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly log: Log
  readonly parts: PartsPort
  /**
   * Returns the current topology.
   * @throws CacheError NOT_READY if the node has no topology yet
   */
  topology(): Topology
  /** Returns the time at which a majority of the voters last confirmed the topology, or −∞ if they never have. */
  confirmedMs(): number
}

const TURN_MS = 200
const CONFIRM_CHECK_MS = 50
const CONFIRM_MS = 15_000
/**
 * The time without progress after which a backup fails. The limit allows for a node restart and for slow backup
 * storage.
 */
const STALL_MS = 180_000

interface FoundPart {
  readonly record: PartRecord
  readonly crc: number
}

export class BackupRun {
  readonly #spec: BackupSpec
  readonly #store: BackupStore
  readonly #ports: BackupRunPorts
  readonly #options: RunOptions<BackupProgress>
  readonly #stallMs: number
  readonly #parts = new Map<string, FoundPart>()
  readonly #covered = new Set<number>()
  /** The names of the backup parts that nodes have written, but whose metadata files this node has not read yet. */
  readonly #unreadParts = new Set<string>()
  #partitionsDone = 0
  #movedMs = 0
  #movedBytes = -1

  constructor(
    spec: BackupSpec,
    store: BackupStore,
    ports: BackupRunPorts,
    options: RunOptions<BackupProgress> = {},
    stallMs: number = STALL_MS,
  ) {
    this.#spec = spec
    this.#store = store
    this.#ports = ports
    this.#options = options
    this.#stallMs = stallMs
  }

  /** @throws CacheError in the same cases as `ClusterBackups.create` */
  async run(): Promise<BackupManifest> {
    const manifest = await this.#complete()
    const loss = lossOf(manifest)
    if (loss === undefined) return manifest
    throw new CacheError(
      'DATA_LOSS',
      `the backup ${manifest.name} is partial: ${loss}. It can be restored, but keep the earlier backups, and make another`,
    )
  }

  async #complete(): Promise<BackupManifest> {
    const { name, place, bytesPerSecond, resume } = this.#spec
    const { signal } = this.#options
    const { clock, scheduler, random, log, parts: ports } = this.#ports
    checkBackupName(name)
    const finished = await findManifest(this.#store, name, signal)
    if (finished !== undefined) return this.#acceptExistingBackup(finished, resume)
    const beginning = await this.#begin()
    await this.#findParts(beginning)
    const workers = new PartWorkers({
      backup: name,
      place,
      bytesPerSecond,
      ports,
      clock,
      log,
      nextTask: () => randomHex(random, 16),
      stored: (part) => this.#unreadParts.add(part),
    })
    const begunMs = clock.monotonicMs()
    this.#movedMs = begunMs
    try {
      for (;;) {
        throwIfAborted(signal)
        const missing = this.#missing(beginning)
        if (missing.size === 0) break
        const topology = this.#ports.topology()
        this.#checkPartitions(topology, beginning)
        await workers.assignAndPoll(topology, missing)
        await this.#readNamed(beginning)
        this.#report(workers, beginning, begunMs)
        this.#checkStall(workers, missing)
        await sleep(scheduler, TURN_MS)
      }
    } finally {
      await workers.cancel()
    }
    return this.#finish(beginning)
  }

  #acceptExistingBackup(manifest: BackupManifest, resume: boolean): BackupManifest {
    if (resume && manifest.clusterId === this.#ports.topology().clusterId) return manifest
    throw invalidArgument(
      `the backup ${manifest.name} already exists in ${this.#store.where}: choose another name, or delete it first`,
    )
  }

  /** Reads the `begun.json` of an earlier run that is being resumed, or writes that file for a new backup. */
  async #begin(): Promise<BackupBeginning> {
    const { name, resume } = this.#spec
    const { signal } = this.#options
    await this.#confirm()
    const topology = this.#ports.topology()
    const found = await findDescribed<BackupBeginning>(this.#store, beginningName(name), callOptions(signal))
    if (found !== undefined) {
      const { clusterId, clusterName } = found.value
      if (clusterId !== topology.clusterId)
        throw invalidArgument(
          `the unfinished backup ${name} in ${this.#store.where} belongs to the cluster ${clusterName} (${clusterId}): choose another name`,
        )
      if (resume) return found.value
      throw invalidArgument(
        `an unfinished backup ${name} exists in ${this.#store.where}: continue it with --resume, or delete it`,
      )
    }
    const { clusterId, clusterName, epoch, partitions } = topology
    const beginning: BackupBeginning = {
      format: FORMAT_MIN,
      name,
      clusterId,
      clusterName,
      startedMs: this.#ports.clock.wallMs(),
      epoch,
      partitionEpochs: partitions.map(({ partitionEpoch }) => partitionEpoch),
    }
    await writeDescribed(this.#store, beginningName(name), beginning, callOptions(signal))
    return beginning
  }

  /**
   * Waits until a majority of the voters confirms that this node's topology is current. A node that is cut off from the
   * cluster could otherwise back up from outdated primaries.
   */
  async #confirm(): Promise<void> {
    const { clock, scheduler } = this.#ports
    const begunMs = clock.monotonicMs()
    while (this.#ports.confirmedMs() <= begunMs) {
      throwIfAborted(this.#options.signal)
      if (clock.monotonicMs() - begunMs > CONFIRM_MS)
        throw new CacheError(
          'UNAVAILABLE',
          'this node cannot reach a majority of the voters: check `ringcache status`, or use another node',
        )
      await sleep(scheduler, CONFIRM_CHECK_MS)
    }
  }

  /** Finds the parts of this backup that are already in the backup location, and reads their metadata. */
  async #findParts(beginning: BackupBeginning): Promise<void> {
    const { signal } = this.#options
    const prefix = partsPrefix(beginning.name)
    for await (const { name } of this.#store.list(prefix, callOptions(signal)))
      if (name.endsWith('.json')) this.#unreadParts.add(name.slice(prefix.length, -'.json'.length))
    await this.#readNamed(beginning)
  }

  async #readNamed(beginning: BackupBeginning): Promise<void> {
    for (const part of this.#unreadParts) {
      this.#unreadParts.delete(part)
      if (!this.#parts.has(part)) await this.#readPart(part, beginning)
    }
  }

  async #readPart(part: string, { name, clusterId, partitionEpochs }: BackupBeginning): Promise<void> {
    const { signal } = this.#options
    const object = partRecordName(name, part)
    const found = await findDescribed<PartRecord>(this.#store, object, callOptions(signal))
    if (found === undefined) throw notShared(this.#store.where, object)
    const { value: record, crc } = found
    if (record.clusterId !== clusterId) return
    const partitions = record.partitions.filter(
      ({ summary }) =>
        summary.partitionEpoch >= (partitionEpochs[summary.partition] ?? Number.POSITIVE_INFINITY),
    )
    this.#parts.set(part, { record: { ...record, partitions }, crc })
    for (const { summary } of partitions) this.#covered.add(summary.partition)
    this.#movedMs = this.#ports.clock.monotonicMs()
  }

  #missing({ partitionEpochs }: BackupBeginning): Set<number> {
    const missing = new Set<number>()
    for (let partition = 0; partition < partitionEpochs.length; partition++)
      if (!this.#covered.has(partition)) missing.add(partition)
    return missing
  }

  #checkPartitions(topology: Topology, { clusterId, partitionEpochs }: BackupBeginning): void {
    if (topology.clusterId === clusterId && topology.partitions.length >= partitionEpochs.length) return
    throw new CacheError('ABORTED', 'the cluster id changed during the backup')
  }

  #checkStall(workers: PartWorkers, missing: ReadonlySet<number>): void {
    const nowMs = this.#ports.clock.monotonicMs()
    const { rawBytes } = workers.moved
    if (rawBytes !== this.#movedBytes) this.#movedMs = nowMs
    this.#movedBytes = rawBytes
    if (nowMs - this.#movedMs < this.#stallMs) return
    const last = workers.lastError
    throw new CacheError(
      last?.code ?? 'UNAVAILABLE',
      `the backup made no progress for ${Math.round(this.#stallMs / 1000)} s with ${missing.size} partitions missing: ${last?.message ?? 'no node serves them; run `ringcache cluster check`'}`,
      last === undefined ? {} : { cause: last },
    )
  }

  #report(workers: PartWorkers, { partitionEpochs }: BackupBeginning, begunMs: number): void {
    const { clock } = this.#ports
    const partitions = partitionEpochs.length
    const counts = { entries: 0, rawBytes: 0, storedBytes: 0 }
    for (const { record } of this.#parts.values()) {
      for (const { summary } of record.partitions) {
        counts.entries += summary.entries
        counts.rawBytes += summary.rawBytes
        counts.storedBytes += summary.storedBytes
      }
    }
    // Keep the highest value so far. The counts that nodes report may fall after a failure, but the reported progress
    // must not.
    this.#partitionsDone = Math.max(this.#partitionsDone, this.#covered.size, workers.moved.partitions)
    const partitionsDone = Math.min(partitions, this.#partitionsDone)
    const elapsedMs = clock.monotonicMs() - begunMs
    // Give no estimate once all partitions are written, because the remaining time depends only on the backup storage.
    const etaMs =
      partitionsDone === 0 || partitionsDone === partitions
        ? undefined
        : Math.round((elapsedMs / partitionsDone) * (partitions - partitionsDone))
    this.#options.onProgress?.({
      partitionsDone,
      partitions,
      entries: Math.max(counts.entries, workers.moved.entries),
      rawBytes: Math.max(counts.rawBytes, workers.moved.rawBytes),
      storedBytes: counts.storedBytes,
      etaMs,
    })
  }

  /** Checks every part again, and writes the manifest that makes the backup valid. */
  async #finish(beginning: BackupBeginning): Promise<BackupManifest> {
    const { signal } = this.#options
    const { name } = this.#spec
    // Refresh the topology if the backup contains a partition epoch that this node does not know yet. The new epoch may
    // mean that the partition has lost its replicas, and the manifest must record such a loss.
    if (this.#hasUnknownEpochs()) await this.#confirm()
    const topology = this.#ports.topology()
    const parts = this.#chosen()
    const lengths = new Map<string, number>()
    for await (const { name: object, bytes } of this.#store.list(partsPrefix(name), callOptions(signal)))
      lengths.set(object, bytes)
    for (const part of parts) {
      const object = partDataName(name, part.name)
      const bytes = lengths.get(object)
      if (bytes === undefined) throw notShared(this.#store.where, object)
      if (bytes !== part.bytes)
        throw new CacheError(
          'DATA_LOSS',
          `${object} in ${this.#store.where} has ${bytes} bytes, but ${part.bytes} were written: delete this backup and make another`,
        )
    }
    // Another run of the same name may have finished meanwhile.
    const finished = await findManifest(this.#store, name, signal)
    if (finished !== undefined) return finished
    const sums = { entries: 0, rawBytes: 0, storedBytes: 0 }
    const nodes = new Set<string>()
    let format = FORMAT_MIN
    let lostPartitions = 0
    const sealedWith = new Map<string, SealedWith>()
    for (const { name: part, partitions, bytes } of parts) {
      const { record } = this.#parts.get(part) as FoundPart
      nodes.add(record.node)
      format = Math.max(format, record.format)
      if (record.sealedWith !== undefined) sealedWith.set(record.sealedWith.key, record.sealedWith)
      sums.storedBytes += bytes
      for (const { summary } of record.partitions) {
        if (!partitions.includes(summary.partition)) continue
        sums.entries += summary.entries
        sums.rawBytes += summary.rawBytes
        // Count the partitions that may have lost their replicas before they were saved. The topology records only the
        // latest loss, so the check is conservative. A partition counts if it had a loss during the backup, and its
        // epoch had already changed when it was saved.
        const recoveredAt = topology.partitions[summary.partition]?.recoveredAt ?? 0
        const begunAt = beginning.partitionEpochs[summary.partition] ?? 0
        if (recoveredAt > begunAt && summary.partitionEpoch > begunAt) lostPartitions++
      }
    }
    const { clusterId, clusterName, startedMs, epoch, partitionEpochs } = beginning
    // Save only the access rules and revoked credentials. The cluster's security settings also hold a secret key, which
    // must stay out of the backup.
    const { rules = [], revoked = [] } = topology.security ?? {}
    const manifest: BackupManifest = {
      format,
      name,
      clusterId,
      clusterName,
      epochs: [epoch, topology.epoch],
      partitions: partitionEpochs.length,
      startedMs,
      finishedMs: this.#ports.clock.wallMs(),
      nodes: [...nodes].sort(),
      regions: topology.regions,
      ...(rules.length + revoked.length === 0 ? {} : { security: { rules, revoked } }),
      parts,
      ...(lostPartitions === 0 ? {} : { lostPartitions }),
      ...sums,
      ...(sealedWith.size === 0 ? {} : { sealedWith: [...sealedWith.values()] }),
    }
    await writeDescribed(this.#store, manifestName(name), manifest, callOptions(signal))
    return manifest
  }

  #hasUnknownEpochs(): boolean {
    const { partitions } = this.#ports.topology()
    return [...this.#parts.values()].some(({ record }) =>
      record.partitions.some(
        ({ summary }) => summary.partitionEpoch > (partitions[summary.partition]?.partitionEpoch ?? 0),
      ),
    )
  }

  /**
   * Chooses where each partition will be restored from. If several parts of the backup contain a partition, the newest
   * part is used.
   */
  #chosen(): BackupPart[] {
    const owner = new Map<number, FoundPart>()
    for (const found of this.#parts.values()) {
      for (const { summary } of found.record.partitions) {
        const other = owner.get(summary.partition)
        if (other === undefined || other.record.finishedMs < found.record.finishedMs)
          owner.set(summary.partition, found)
      }
    }
    return [...this.#parts.values()]
      .map((found) => ({
        name: found.record.name,
        bytes: found.record.bytes,
        crc: found.crc,
        partitions: found.record.partitions
          .map(({ summary }) => summary.partition)
          .filter((partition) => owner.get(partition) === found),
      }))
      .filter(({ partitions }) => partitions.length > 0)
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }
}

function notShared(where: string, object: string): CacheError {
  return new CacheError(
    'CONFIGURATION',
    `${object} was written by another node, but this node cannot find it in ${where}: all nodes must share the backup location; use a bucket, or a network folder that every node mounts at that path`,
  )
}
