/**
 * Finds out whether another node would take a relayed connection now, by a call on the control stream.
 *
 * Clients ask before they turn to a relay, so that a slow node gets no further connections. The answer is shared by all
 * clients that ask at about the same time. However many of them ask, the other node gets one small call at a time, and
 * at most one per VALID_MS.
 *
 * If the node has not answered for a second, up to three other members are asked to check it. One that reaches it can be a second
 * relay, which a client needs if all its connections arrive at a node with a cut link.
 */

import { toCacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { isUp, type NodeRecord } from '../../topology/topology.ts'
import type { Sighting, Target } from '../../wire/tunnel.ts'
import type { NodeContext } from '../node-context.ts'

export interface Way extends Sighting {
  readonly secondRelay?: NodeRecord
}

const TOPIC = { name: 'reach', request: {}, reply: { isBusy: is.flag } }
const INDIRECT_TOPIC = { name: 'reach.other', request: { nodeId: is.text }, reply: { isReached: is.flag } }
/** The head start of the direct check, in case the link works again. */
const INDIRECT_AFTER_MS = 200
/** A shorter silence is a start or a stall, for which a tunnel should not keep a further hop. */
const CUT_AFTER_MS = 1000
const ASKED_MAX = 3
const TIMEOUT_MS = 500
const VALID_MS = 50

export class ReachChecks {
  readonly #node: NodeContext
  /** The running and the recent checks, by the id of their node. */
  readonly #checks = new Map<string, Promise<Sighting>>()
  readonly #searches = new Map<string, Promise<Way>>()
  readonly #silentSinceMs = new WeakMap<NodeRecord, number>()
  #turn = 0

  /** @param isBusy returns whether new connections to this node have to wait. Omit it if it accepts no tunnels. */
  constructor(node: NodeContext, isBusy: (() => boolean) | undefined) {
    this.#node = node
    if (isBusy === undefined) return
    node.control.calls.serve(TOPIC, async () => ({ isBusy: isBusy() }))
    node.control.calls.serve(INDIRECT_TOPIC, async (request) => {
      const member = this.#members().find(({ nodeId }) => nodeId === request.nodeId)
      return {
        isReached: member !== undefined && !isBusy() && (await this.check(member)).reach === 'reached',
      }
    })
  }

  /** Returns the record of the target, if it is a running member of this node's cluster. */
  memberOf({ clusterId, nodeId }: Target): NodeRecord | undefined {
    const { topology } = this.#node.control
    if (topology?.clusterId !== clusterId) return undefined
    return topology.nodes.find((node) => node.nodeId === nodeId && isUp(node.state))
  }

  /** Looks for a way to the target, either direct or through a second relay. The promise never rejects. */
  find(target: NodeRecord): Promise<Way> {
    const nowMs = this.#node.ports.clock.monotonicMs()
    if (nowMs - (this.#silentSinceMs.get(target) ?? nowMs) < CUT_AFTER_MS) return this.check(target)
    const search = this.#searches.get(target.nodeId) ?? this.#search(target)
    this.#searches.set(target.nodeId, search)
    return search
  }

  /** Checks the direct way. The promise never rejects. */
  check(target: NodeRecord): Promise<Sighting> {
    const { nodeId } = target
    const check = this.#checks.get(nodeId) ?? this.#call(target)
    this.#checks.set(nodeId, check)
    return check
  }

  #members(): NodeRecord[] {
    return this.#node.control.topology?.nodes.filter(({ state }) => isUp(state)) ?? []
  }

  async #search(target: NodeRecord): Promise<Way> {
    const { scheduler } = this.#node.ports
    const direct = this.check(target)
    let way: Way | undefined = await Promise.race([
      direct,
      sleep(scheduler, INDIRECT_AFTER_MS).then(() => undefined),
    ])
    if (way === undefined || way.reach === 'silent') {
      const late = direct.then((sighting) => (sighting.reach === 'silent' ? Promise.reject() : sighting))
      way = await Promise.any([late, ...this.#askOthers(target)]).catch(() => direct)
    }
    scheduler.after(VALID_MS, () => this.#searches.delete(target.nodeId))
    return way
  }

  /** Returns a promise for each member that is asked, which rejects unless that member reaches the target. */
  #askOthers({ nodeId }: NodeRecord): Promise<Way>[] {
    const { control, options } = this.#node
    const others = this.#members().filter(
      (member) => member.nodeId !== nodeId && member.nodeId !== options.nodeId,
    )
    const turn = this.#turn++
    const timeoutMs = TIMEOUT_MS - INDIRECT_AFTER_MS
    return others
      .filter((_, index) => (index + turn) % others.length < ASKED_MAX)
      .map(async (secondRelay): Promise<Way> => {
        const reply = await control.calls.call(secondRelay.nodeId, INDIRECT_TOPIC, { nodeId }, { timeoutMs })
        return reply.isReached ? { reach: 'reached', roundTripMs: 0, secondRelay } : Promise.reject()
      })
  }

  async #call(target: NodeRecord): Promise<Sighting> {
    const { nodeId } = target
    const { clock, scheduler } = this.#node.ports
    const startMs = clock.monotonicMs()
    const reach = await this.#node.control.calls.call(nodeId, TOPIC, {}, { timeoutMs: TIMEOUT_MS }).then(
      (reply) => (reply.isBusy ? 'silent' : 'reached'),
      (error: unknown) => (toCacheError(error).code === 'UNSUPPORTED' ? 'unsupported' : 'silent'),
    )
    if (reach !== 'silent') this.#silentSinceMs.delete(target)
    else if (!this.#silentSinceMs.has(target)) this.#silentSinceMs.set(target, startMs)
    scheduler.after(VALID_MS, () => this.#checks.delete(nodeId))
    return { reach, roundTripMs: clock.monotonicMs() - startMs }
  }
}
