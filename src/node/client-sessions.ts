/**
 * Tracks the streams that clients have open on a node, and limits their number. A `ClientSession` serves one stream. A
 * client, identified by its session id, may have one stream per lane: one for ordinary operations and one for large
 * values.
 */

import { CacheError } from '../kernel/errors.ts'
import { Shares } from '../kernel/memory/shares.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { ClientSession, type SessionPorts } from '../server/client-session.ts'
import { STREAMS_PER_TURN } from '../server/send-scheduler.ts'
import type { Hello } from '../wire/handshake.ts'
import type { FrameStream, Remote } from '../wire/transport.ts'

export class ClientSessions {
  readonly #ports: SessionPorts
  readonly #sessions = new Set<ClientSession>()
  readonly #streamsPerHost: Shares
  /** The newest stream, by session and lane. */
  readonly #newestStreams = new Map<string, ClientSession>()
  readonly #topologyPushQueue: VisitQueue
  readonly #sweepQueue: VisitQueue
  #isClosed = false

  constructor(ports: Omit<SessionPorts, 'admitted' | 'ended'>) {
    this.#ports = {
      ...ports,
      admitted: (session, hello) => this.#admit(session, hello),
      ended: (session) => this.#forget(session),
    }
    this.#streamsPerHost = new Shares(ports.options.sessionsMax)
    this.#topologyPushQueue = new VisitQueue(ports.scheduler, (session) => {
      const plane = ports.dataPlane()
      if (plane !== undefined) session.pushTopology(plane)
    })
    this.#sweepQueue = new VisitQueue(ports.scheduler, (session) => session.sweep())
  }

  get count(): number {
    return this.#sessions.size
  }

  /** Whether a large value or a topology is still to be sent to any client. */
  get isSending(): boolean {
    return !this.#topologyPushQueue.isEmpty || this.all().some((session) => session.isSending)
  }

  /** Sends the topology to all clients. Call it for the first topology and after each change. */
  pushTopology(): void {
    this.#topologyPushQueue.add(this.#sessions)
  }

  /** Queues the periodic housekeeping of every session. */
  sweep(): void {
    this.#sweepQueue.add(this.#sessions)
  }

  /** Returns a copy of the list, so that the caller may close sessions while it iterates. */
  all(): ClientSession[] {
    return [...this.#sessions]
  }

  accept(stream: FrameStream, remote: Remote): ClientSession {
    const session = new ClientSession(stream, remote, this.#ports)
    this.#sessions.add(session)
    this.#streamsPerHost.add(session.host, 1)
    return session
  }

  close(): void {
    this.#isClosed = true
    for (const session of this.all()) {
      session.goAway()
      session.close()
    }
  }

  #admit(session: ClientSession, hello: Hello | undefined): void {
    const { nodeId, sessionsMax } = this.#ports.options
    if (this.#isClosed) throw new CacheError('UNAVAILABLE', `${nodeId} is stopping: use another node`)
    // The older stream ends first, so that a client can replace it at the limit.
    if (hello !== undefined) this.#replaceOlder(session, hello)
    if (!this.#streamsPerHost.allows(session.host, 0))
      throw new CacheError(
        'OVERLOADED',
        `${sessionsMax} client streams are open: close some, or raise limits.streams`,
      )
  }

  #replaceOlder(session: ClientSession, hello: Hello): void {
    const streamKey = `${hello.session}/${hello.lane}`
    const existingStream = this.#newestStreams.get(streamKey)
    if (existingStream !== undefined && existingStream !== session) {
      if ((existingStream.hello?.streamNumber ?? 0) > hello.streamNumber)
        throw new CacheError('CLOSED', 'a newer stream of this session is open')
      existingStream.close()
    }
    this.#newestStreams.set(streamKey, session)
  }

  #forget(session: ClientSession): void {
    if (this.#sessions.delete(session)) this.#streamsPerHost.add(session.host, -1)
    const streamKey = `${session.hello?.session}/${session.hello?.lane}`
    if (this.#newestStreams.get(streamKey) === session) this.#newestStreams.delete(streamKey)
  }
}

/**
 * Visits sessions in slices of STREAMS_PER_TURN per event-loop turn, so that many clients do not block the node. The
 * first slice runs at once. A session that is already queued keeps its position.
 */
class VisitQueue {
  readonly #scheduler: Scheduler
  readonly #visit: (session: ClientSession) => void
  readonly #queuedSessions = new Set<ClientSession>()
  #isScheduled = false

  constructor(scheduler: Scheduler, visit: (session: ClientSession) => void) {
    this.#scheduler = scheduler
    this.#visit = visit
  }

  get isEmpty(): boolean {
    return this.#queuedSessions.size === 0
  }

  add(sessions: Iterable<ClientSession>): void {
    for (const session of sessions) this.#queuedSessions.add(session)
    if (!this.#isScheduled) this.#visitSlice()
  }

  #visitSlice(): void {
    this.#isScheduled = this.#queuedSessions.size > STREAMS_PER_TURN
    if (this.#isScheduled) this.#scheduler.nextTurn(() => this.#visitSlice())
    let visitsLeft = STREAMS_PER_TURN
    for (const session of this.#queuedSessions) {
      this.#queuedSessions.delete(session)
      this.#visit(session)
      if (--visitsLeft === 0 && this.#isScheduled) return
    }
  }
}
