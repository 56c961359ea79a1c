/**
 * Keeps the requests on an abandoned stream from overtaking later ones (docs/internals/replication/log.md, R168).
 *
 * Bytes can reach a node long after the client has closed their connection. Only the node can rule that out: it closes
 * a session's stream when it welcomes another one of the same session and lane. An ordinary reconnection does that. But
 * each link has its own session, and a node can move to another link, for example from the address of a load balancer
 * to its own. The old stream is then *orphaned*, and the client *fences* it by repeating its HELLO on a short
 * connection. The HELLO has the number of the last abandoned stream, because the node may hold such a stream whose
 * WELCOME was lost, and would refuse a lower number. It ends no newer stream, so it does no harm at another node.
 *
 * Invariant: a link takes only reads for a process that may still get other requests from an orphaned stream. A process
 * therefore has at most one orphaned stream for each lane.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { NodeRecord, Topology } from '../../topology/topology.ts'
import { FrameType } from '../../wire/frames.ts'
import { decodeWelcome } from '../../wire/handshake.ts'
import type { DialOptions, FrameStream } from '../../wire/transport.ts'
import { encodeRelay } from '../../wire/tunnel.ts'
import type { Connection } from './connection.ts'
import type { LinkTable } from './link-table.ts'
import type { LinkOptions, NodeLink, WelcomedStream } from './node-link.ts'

export interface StreamFencesOptions extends Pick<LinkOptions, 'ports' | 'credentials'> {
  readonly links: LinkTable
  topology(): Topology
  /** A link takes operations again. */
  fenced(): void
}

interface TrackedStream extends WelcomedStream {
  /** Whether the client still has the stream open. A closed stream is tracked only if it has unanswered requests. */
  isOpen: boolean
  /** Set once the stream is orphaned. */
  fence: { readonly attempts: Set<FrameStream>; timer: Timer | undefined; rounds: number } | undefined
}

const ROUND_PAUSE: Backoff = { firstMs: 100, maxMs: 2000 }
/** This many rounds keep the shortest pause, because a load balancer may send some connections to a stopped node. */
const QUICK_ROUNDS = 6
const ATTEMPT_MS = 8000
const ATTEMPTS_MAX = 12

export class StreamFences {
  readonly #options: StreamFencesOptions
  readonly #streams = new Set<TrackedStream>()

  constructor(options: StreamFencesOptions) {
    this.#options = options
  }

  onWelcome(stream: WelcomedStream): void {
    for (const earlier of this.#streams) {
      if (earlier.connection !== stream.connection) continue
      if (earlier.incarnation === stream.incarnation) this.#forget(earlier)
      else orphan(earlier)
    }
    this.#streams.add({ ...stream, isOpen: true, fence: undefined })
    this.review()
  }

  /** Call this when a stream ends, before its unanswered operations are failed. */
  onEnd(connection: Connection): void {
    for (const stream of this.#streams) {
      if (stream.connection !== connection || !stream.isOpen) continue
      stream.isOpen = false
      if (!connection.batcher.hasUnansweredChanges && stream.fence === undefined) this.#forget(stream)
    }
  }

  /** Finds the orphaned streams, and fences them. Call it when the links of the nodes change, or one gets ready. */
  review(): void {
    const { links } = this.#options
    const { nodes } = this.#options.topology()
    const indexes = new Map<string, number>(nodes.map(({ incarnation }, index) => [incarnation, index]))
    for (const link of links.all) link.awaitsFence = false
    for (const stream of this.#streams) {
      const index = indexes.get(stream.incarnation) ?? -1
      const [node, link] = [nodes[index], links.byNodeIndex[index]]
      if (node === undefined || link === undefined) {
        // A process that the topology does not list is the primary of nothing.
        if (!stream.isOpen) this.#forget(stream)
        continue
      }
      if (link !== stream.link && (!stream.isOpen || stream.connection.batcher.hasUnansweredChanges))
        orphan(stream)
      if (stream.fence === undefined) continue
      link.awaitsFence = true
      if (link.operations.isReady && link.incarnation === stream.incarnation)
        this.#beginRound(stream, link, node)
    }
  }

  close(): void {
    for (const stream of this.#streams) this.#forget(stream)
  }

  /** Sends the HELLO along the route of the link. If that may lead to several nodes, other routes are tried too. */
  #beginRound(stream: TrackedStream, link: NodeLink, { nodeId, address }: NodeRecord): void {
    const { ports, credentials } = this.#options
    const { fence } = stream
    if (fence === undefined || fence.timer !== undefined) return
    const { relayAddress, handshakeMs } = link.operations.route
    const pauseMs = 2 * handshakeMs + backoffMs(ROUND_PAUSE, Math.max(0, fence.rounds++ - QUICK_ROUNDS))
    fence.timer = ports.scheduler.after(pauseMs, () => {
      fence.timer = undefined
      this.review()
    })
    // The link sends no writes meanwhile, so it might not notice that its route is cut.
    if (fence.rounds > 1) link.operations.route.ping()
    const token = credentials.current
    if (typeof token !== 'string') return
    const request = encodeRelay({ clusterId: this.#options.topology().clusterId, nodeId, token })
    if (relayAddress !== undefined) {
      this.#attempt(stream, token, address, { relay: { address: relayAddress, request } })
      return
    }
    this.#attempt(stream, token, link.address, {})
    if (link.address !== address) this.#attempt(stream, token, address, { isAdvertised: true })
    const canTunnel = ports.dialer.hasTunnels === true && link.protocolVersion > 0
    if (canTunnel && (link.address !== address || fence.rounds > 1))
      this.#attempt(stream, token, address, { relay: { address: link.address, request } })
  }

  #attempt(stream: TrackedStream, token: string, address: string, route: Partial<DialOptions>): void {
    const attempts = stream.fence?.attempts ?? new Set()
    const end = (attempt: FrameStream): void => {
      attempts.delete(attempt)
      attempt.close(true)
    }
    const attempt: FrameStream = this.#options.ports.dialer.open(
      address,
      { ...route, service: 'cache', connectTimeoutMs: ATTEMPT_MS },
      {
        frame: (body) => {
          end(attempt)
          if (welcomingProcess(body) !== stream.incarnation) return
          this.#forget(stream)
          this.review()
          this.#options.fenced()
        },
        drained: () => {},
        closed: () => attempts.delete(attempt),
      },
    )
    attempt.send(stream.hello(token))
    const [oldest = attempt] = attempts.add(attempt)
    if (attempts.size > ATTEMPTS_MAX) end(oldest)
  }

  #forget(stream: TrackedStream): void {
    this.#streams.delete(stream)
    stream.fence?.timer?.cancel()
    for (const attempt of stream.fence?.attempts ?? []) attempt.close(true)
  }
}

function orphan(stream: TrackedStream): void {
  stream.fence ??= { attempts: new Set(), timer: undefined, rounds: 0 }
}

/** Returns the incarnation in a WELCOME frame, or undefined for any other frame. */
function welcomingProcess(body: Uint8Array): string | undefined {
  try {
    return body[0] === FrameType.welcome ? decodeWelcome(new ByteReader(body, 1)).incarnation : undefined
  } catch {
    return undefined
  }
}
