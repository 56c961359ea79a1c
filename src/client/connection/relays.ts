/**
 * The part of relaying that the connections of one client share: the nodes that may serve as relays, the questions to
 * those nodes, and the timer that notices silent streams. Each connection decides for itself (route.ts).
 *
 * Cost: one timer while the client makes calls, and none in an idle client. A call does nothing here.
 */

import { onDemand, type SleepingTimer } from '../../kernel/scheduler.ts'
import { isUp, type NodeRecord, type Topology } from '../../topology/topology.ts'
import { encodeLocate, type Located, type Target } from '../../wire/tunnel.ts'
import type { ConnectionPorts } from './connection-ports.ts'
import type { ConnectionStatus } from './connection-status.ts'
import type { Credentials } from './credentials.ts'
import type { LinkTable } from './link-table.ts'
import type { NodeLink } from './node-link.ts'
import type { Answer, Entrance, RouteContext } from './route-context.ts'

export interface RelaysOptions extends Pick<ConnectionPorts, 'clock' | 'scheduler' | 'random' | 'dialer'> {
  readonly status: ConnectionStatus
  readonly links: LinkTable
  readonly credentials: Credentials
  topology(): Topology
  /** Whether a call may have been made that `watch` was not told of. */
  readonly hasRecentCalls: () => boolean
}

interface Question {
  readonly relay: NodeLink
  readonly askedMs: number
  answered(answer: Answer): void
}

const WATCH_MS = 200
/** A node answers within half a second, also about a node that hangs. */
const ANSWER_MS = 600
/** A question is forgotten after this time. */
const QUESTION_MS = 2000

export class Relays {
  readonly #options: RelaysOptions
  readonly #timer: SleepingTimer
  /** The unanswered questions by their numbers. */
  readonly #questions = new Map<number, Question>()
  #lastQuestion = 0
  #hasRelayed = false

  constructor(options: RelaysOptions) {
    this.#options = options
    this.#timer = onDemand(options.scheduler, WATCH_MS, () => this.#check())
  }

  /** False for the clients inside a node, because nodes do not relay for each other. */
  get isEnabled(): boolean {
    return this.#options.dialer.hasTunnels === true
  }

  /** Watches the open streams for as long as the client makes calls or waits for answers. */
  watch(): void {
    if (this.isEnabled) this.#timer.wake()
  }

  /**
   * Whether `connect` should wait, because the client seems to need tunnels, and opening them would use up much of the
   * timeout of its first calls. It does not wait for a node that a relay has found silent.
   */
  awaitsSlowTunnels(timeoutMs: number): boolean {
    const { all, seedAddresses } = this.#options.links
    const advertised = all.filter(({ address }) => !seedAddresses.includes(address))
    const entrances = this.#entrances()
    return (
      entrances.length > 0 &&
      entrances.every(({ operations }) => operations.route.firstTunnelMs > timeoutMs / 2) &&
      advertised.some((link) => this.#targetOf(link) !== undefined && link.operations.route.mayOpenSoon)
    )
  }

  contextOf(link: NodeLink, lane: 'operations' | 'bulk'): RouteContext {
    const { links, random, status } = this.#options
    // Each client begins with another relay, so that the relayed traffic is spread over the nodes.
    let turn: number | undefined
    // A load balancer would hardly send the bulk stream to the node of the operations stream.
    const address = (): string =>
      (lane === 'bulk' && link.isBalanced && this.#targetOf(link)?.address) || link.address
    return {
      address,
      target: () => this.#targetOf(link),
      isAdvertised: () => !links.seedAddresses.includes(address()) && this.#entrances().length > 0,
      entrance: () => (this.#hasRelayed || link.incarnation === '' ? this.#entrance() : undefined),
      entranceAt: (given) => this.#asEntrance(this.#givenLinks().find((one) => one.address === given)),
      handshakeMsOf: (relay) =>
        links.all.find(({ address }) => address === relay)?.operations.route.handshakeMs ?? 0,
      onRelayed: () => {
        this.#hasRelayed = true
      },
      canAsk: () => this.#candidates(link, lane).length > 0,
      ask: (target, { preferred, avoided, count }, answered) => {
        const usable = this.#candidates(link, lane)
        if (usable.every(({ operations }) => operations.route.isSilent)) this.#findRelays()
        const untried = usable.filter(({ address }) => !avoided.has(address))
        const chosen = usable.filter(({ address }) => address === preferred)
        const candidates = [chosen, untried].find(({ length }) => length > 0) ?? usable
        turn ??= random.uint32()
        for (let i = 0; i < Math.min(count, candidates.length); i++)
          this.#ask(candidates[turn++ % candidates.length] as NodeLink, target, answered)
      },
      hasRecentCalls: this.#options.hasRecentCalls,
      inheritedRelay: () => (lane === 'bulk' ? link.operations.route.relayAddress : undefined),
      isIdentified: () => lane === 'bulk' || link.connectedNodeId !== undefined,
      hasDirectLink: (nodeId) =>
        lane === 'operations' &&
        links.all.some((other) => other.isDirect && !other.isBalanced && other.connectedNodeId === nodeId),
      warn: (message) => status.warnOnce('relay', message),
    }
  }

  onLocated(relay: NodeLink, { question: number, reach, roundTripMs }: Located): void {
    const question = this.#questions.get(number)
    if (question?.relay !== relay) return
    this.#questions.delete(number)
    question.answered({
      reach,
      relayAddress: relay.address,
      askedMs: question.askedMs,
      roundTripMs: Math.max(roundTripMs, this.#options.clock.nowMs() - question.askedMs),
      handshakeMs: relay.operations.route.handshakeMs,
    })
  }

  close(): void {
    this.#timer.cancel()
    this.#questions.clear()
  }

  #targetOf(link: NodeLink): (Target & Pick<NodeRecord, 'address'>) | undefined {
    if (!this.isEnabled) return undefined
    const { clusterId, nodes } = this.#options.topology()
    const node = nodes[this.#options.links.byNodeIndex.indexOf(link)]
    return node && isUp(node.state) ? { clusterId, nodeId: node.nodeId, address: node.address } : undefined
  }

  /** Returns the links to given addresses that offer tunnels, or none if the client reaches an advertised address. */
  #entrances(): NodeLink[] {
    const { all } = this.#options.links
    const advertised = new Set(this.#options.topology().nodes.map(({ address }) => address))
    const isInside = ({ address, connectedNodeId, operations }: NodeLink): boolean =>
      advertised.has(address) && connectedNodeId !== undefined && operations.route.relayAddress === undefined
    return !this.isEnabled || all.some(isInside) ? [] : this.#givenLinks()
  }

  /** Returns the links that have been answered at an address that no node advertises. */
  #givenLinks(): NodeLink[] {
    const advertised = new Set(this.#options.topology().nodes.map(({ address }) => address))
    const { all } = this.#options.links
    return all.filter((link) => !advertised.has(link.address) && link.protocolVersion > 0)
  }

  #entrance(): Entrance | undefined {
    const { credentials, random } = this.#options
    if (typeof credentials.current !== 'string') return undefined
    const given = this.#entrances()
    return this.#asEntrance(given[given.length > 1 ? random.uint32() % given.length : 0])
  }

  #asEntrance(link: NodeLink | undefined): Entrance | undefined {
    const token = this.#options.credentials.current
    if (typeof token !== 'string') return undefined
    return (
      link && {
        address: link.address,
        token,
        handshakeMs: link.operations.route.handshakeMs,
        isNeeded: this.#hasRelayed,
      }
    )
  }

  /**
   * Returns the links on which this client reaches a member by itself. Nodes that are stopping or have fallen silent
   * come last. The bulk stream may also use its own node's operations stream.
   */
  #candidates(link: NodeLink, lane: 'operations' | 'bulk'): NodeLink[] {
    const usable = this.#options.links.all.filter(
      (other) => (other !== link || lane === 'bulk') && other.isDirect && other.connectedNodeId !== undefined,
    )
    const healthy = usable.filter((other) => !other.isRefusing && !other.operations.route.isSilent)
    return healthy.length > 0 ? healthy : usable
  }

  #ask(relay: NodeLink, target: Target, answered: Question['answered']): void {
    this.#lastQuestion = (this.#lastQuestion + 1) >>> 0
    const question = this.#lastQuestion
    this.#questions.set(question, { relay, askedMs: this.#options.clock.nowMs(), answered })
    relay.operations.send(encodeLocate({ ...target, question }))
    this.watch()
  }

  /** A node that is reached through a relay may be reachable again by now, and could then be a relay itself. */
  #findRelays(): void {
    for (const { operations } of this.#options.links.all) operations.route.hurryBack()
  }

  /** @returns whether to check again */
  #check(): boolean {
    const { clock, links } = this.#options
    let isAnswerLate = false
    for (const [number, { askedMs }] of this.#questions) {
      isAnswerLate ||= clock.nowMs() - askedMs > ANSWER_MS
      if (clock.nowMs() - askedMs > QUESTION_MS) this.#questions.delete(number)
    }
    if (isAnswerLate) this.#findRelays()
    let isWaiting = this.#questions.size > 0
    for (const { operations, bulk } of links.all) {
      if (operations.route.watch()) isWaiting = true
      if (bulk.connection?.route.watch() === true) isWaiting = true
    }
    return isWaiting || this.#options.hasRecentCalls()
  }
}
