/**
 * Recovers a cluster whose majority is lost, from the nodes that still answer (docs/internals/replication/recovery.md,
 * "Forced recovery"). The node that the operator asks does three things:
 *
 * 1. It asks every node in its topology record where that node's logs end, and chooses the longest log of each
 *    partition. Each node that answers tests its disk, because a node that fails to write the new record stops, and
 *    loses the copies in its memory.
 * 2. It has every node that answered prepare the new record. If one fails to, nothing has changed.
 * 3. It commits the new record. The other nodes adopt it at their next handshake with this node
 *    (control/recovery/lineage.ts).
 */

import type { Topic } from '../../control/node-calls.ts'
import {
  acceptedSettings,
  forcedRecord,
  type RecoveryPlan,
  type Survivor,
} from '../../control/recovery/forced-record.ts'
import { lineageOf } from '../../control/recovery/lineage.ts'
import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { randomHex } from '../../kernel/random.ts'
import * as is from '../../kernel/shapes.ts'
import { SELF_FENCING_AFTER_MS } from '../../kernel/timing/failure-times.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { majorityOf, type Topology } from '../../topology/topology.ts'
import type { AdminApi, ForceRecoveryReply, ForceRecoveryRequest } from '../../wire/services/admin.ts'
import { requireTopology } from '../admin/topology-changes.ts'
import type { NodeContext } from '../node-context.ts'
import { bestCopies, copyOf } from './copies.ts'

export interface ForcedRecoveryPorts {
  /** Whether the node is still loading its snapshots. */
  isLoading(): boolean
}

const isSurvivor = is.recordWith<Survivor>({
  nodeId: is.text as is.Check<Survivor['nodeId']>,
  incarnation: is.text as is.Check<Survivor['incarnation']>,
  diskId: is.text,
  address: is.text,
  zone: is.text,
  weight: is.number,
})
const SURVEY_TOPIC = {
  name: 'recovery.survey',
  /** `from` is the first partition of the page. */
  request: { epoch: is.count, from: is.count },
  reply: {
    node: isSurvivor,
    hasMajority: is.flag,
    /** The encoded changes of settings that the node has voted for, but that its topology does not contain yet. */
    settings: is.optional(is.text),
    /** The node's copy of each partition, or null where it has no copy. */
    copies: is.listOf(is.nullable(is.tupleOf(is.number, is.number, is.text))),
  },
}
type SurveyReply = is.Shaped<typeof SURVEY_TOPIC.reply>

const CHECK_DISK_TOPIC = { name: 'recovery.check', request: {}, reply: {} }
const PREPARE_TOPIC: Topic<RecoveryPlan, object> = {
  name: 'recovery.prepare',
  request: {
    epoch: is.count,
    nonce: is.text,
    survivors: (list): list is RecoveryPlan['survivors'] => is.listOf(isSurvivor)(list) && list.length > 0,
    heirs: is.listOf(is.count),
    settings: is.optional(is.text),
  },
  reply: {},
}
/** Partitions per answer, so that it fits a call between nodes. */
const PARTITIONS_PER_PAGE = 4096
const CALL_OPTIONS = { timeoutMs: 2000 }

export class ForcedRecovery implements Partial<AdminApi> {
  readonly #node: NodeContext
  readonly #ports: ForcedRecoveryPorts

  constructor(node: NodeContext, ports: ForcedRecoveryPorts) {
    this.#node = node
    this.#ports = ports
    node.control.calls.serve(SURVEY_TOPIC, async ({ epoch, from }) => this.#report(epoch, from))
    node.control.calls.serve(CHECK_DISK_TOPIC, () => this.#checkDisk())
    node.control.calls.serve(PREPARE_TOPIC, async (plan) => this.#prepare(plan))
  }

  async forceRecovery({ dryRun }: ForceRecoveryRequest): Promise<ForceRecoveryReply> {
    const { admin, control, options, ports } = this.#node
    const topology = requireTopology(admin)
    const members = topology.nodes.filter(({ state }) => state !== 'gone')
    const otherNodeIds = new Set<string>([...members, ...topology.voters].map(({ nodeId }) => nodeId))
    otherNodeIds.delete(options.nodeId)
    const reports = await this.#surveyAll([...otherNodeIds], topology)
    const [ownReport, ...others] = reports
    const { newPrimaries, counts } = bestCopies(reports.map(({ copies }) => copies))
    const survivors = reports.map(({ node }): string => node.nodeId)
    const reply = {
      survivors,
      lost: [...otherNodeIds].filter((name) => !survivors.includes(name)),
      ...counts,
    }
    // Disks are checked in a separate step. If one node failed during PREPARE, the survivors that had already prepared
    // would refuse further attempts for a while.
    await Promise.all(
      survivors.map((nodeId) => control.calls.call(nodeId, CHECK_DISK_TOPIC, {}, CALL_OPTIONS)),
    )
    if (dryRun) return reply
    const plan: RecoveryPlan = {
      epoch: topology.epoch,
      nonce: randomHex(ports.random, 8),
      survivors: [ownReport.node, ...others.map(({ node }) => node)],
      heirs: newPrimaries,
      settings: reports.find(({ settings }) => settings !== undefined)?.settings,
    }
    await Promise.all(
      survivors.map((nodeId) => control.calls.call(nodeId, PREPARE_TOPIC, plan, CALL_OPTIONS)),
    )
    await control.lineage.commit(lineageOf(forcedRecord(topology, plan)))
    ports.log.warn('the recovery of the cluster was forced', { ...reply })
    return reply
  }

  /** @returns the reports of the nodes that answer, this node's first */
  async #surveyAll(
    others: readonly string[],
    topology: Topology,
    mayWait = true,
  ): Promise<[SurveyReply, ...SurveyReply[]]> {
    const { options, ports } = this.#node
    const [ownReport, ...answers] = await Promise.all(
      [options.nodeId, ...others].map((id) => this.#survey(id, topology)),
    )
    if (ownReport === undefined) throw new CacheError('NOT_READY', `${options.nodeId} is stalled: try again`)
    const reports: [SurveyReply, ...SurveyReply[]] = [
      ownReport,
      ...answers.filter((report) => report !== undefined),
    ]
    const { voters } = topology
    const answeringVoters = voters.filter(({ diskId }) => reports.some(({ node }) => node.diskId === diskId))
    const lacksVoters = answeringVoters.length < majorityOf(voters.length)
    if (lacksVoters && !reports.some(({ hasMajority }) => hasMajority)) return reports
    if (!lacksVoters || !mayWait)
      throw invalidArgument(
        'a majority of the voters answers, so there is nothing to force: see `ringcache cluster check`',
      )
    // Too few voters answered, yet a survivor reports a majority. Its contact may just not have expired, so wait for
    // that and ask once more.
    await sleep(ports.scheduler, SELF_FENCING_AFTER_MS)
    return this.#surveyAll(others, topology, false)
  }

  /** @returns undefined if the node does not answer */
  async #survey(nodeId: string, { epoch, partitions }: Topology): Promise<SurveyReply | undefined> {
    let report: SurveyReply | undefined
    try {
      for (let from = 0; from < partitions.length; from += PARTITIONS_PER_PAGE) {
        const page = await this.#node.control.calls.call(nodeId, SURVEY_TOPIC, { epoch, from }, CALL_OPTIONS)
        report = { ...page, copies: [...(report?.copies ?? []), ...page.copies] }
      }
      return report
    } catch (error) {
      const { code } = toCacheError(error)
      if (code === 'UNAVAILABLE' || code === 'TIMEOUT') return undefined
      throw error
    }
  }

  #report(epoch: number, from: number): SurveyReply {
    const { control, dataPlane, options } = this.#node
    // A replacement node with an empty disk counts as absent. It has no data to recover, and may never get the topology
    // without a majority.
    if (control.topology === undefined)
      throw new CacheError('UNAVAILABLE', `${options.nodeId} has not joined the cluster`)
    const topology = this.#topologyAt(epoch)
    if (this.#ports.isLoading() || dataPlane === undefined)
      throw new CacheError('NOT_READY', `${options.nodeId} is loading its snapshots: try again shortly`)
    const { spares } = dataPlane.replicator
    const copies = topology.partitions
      .slice(from, from + PARTITIONS_PER_PAGE)
      .map((_, i) => copyOf(spares, from + i))
    const settings = acceptedSettings(control.acceptedChanges())
    return { node: control.ownRecord(topology), hasMajority: control.hasMajority, settings, copies }
  }

  async #checkDisk(): Promise<object> {
    const { admin, control, options } = this.#node
    await control.checkDisk(requireTopology(admin)).catch((error: unknown) => {
      throw new CacheError(
        'STORAGE_FAILED',
        `${options.nodeId} cannot write to its data directory, so nothing was changed. Free some space while the node keeps running, and try again. Cause: ${toCacheError(error).message}`,
      )
    })
    return {}
  }

  #prepare(plan: RecoveryPlan): object {
    const { control, incarnation, options } = this.#node
    if (!plan.survivors.some((survivor) => survivor.incarnation === incarnation))
      throw new CacheError('NOT_READY', `${options.nodeId} has just restarted: try again`)
    control.lineage.prepare(forcedRecord(this.#topologyAt(plan.epoch), plan))
    return {}
  }

  #topologyAt(epoch: number): Topology {
    const { control, options } = this.#node
    if (control.topology?.epoch === epoch) return control.topology
    throw new CacheError('NOT_READY', `${options.nodeId} has another topology than its peers: try again`)
  }
}
