/** The streams that clients have open on a node. Limits their number, and keeps one stream per session and lane. */

import { CacheError } from '../kernel/errors.ts'
import { Shares } from '../kernel/shares.ts'
import { ClientSession, type SessionPorts } from '../server/client-session.ts'
import type { Hello } from '../wire/handshake.ts'
import type { FrameStream, Remote } from '../wire/transport.ts'

export class ClientSessions {
  readonly ports: SessionPorts
  readonly #sessions = new Set<ClientSession>()
  readonly #streams: Shares
  /** The newest stream, by session and lane. */
  readonly #bySession = new Map<string, ClientSession>()
  #isClosed = false

  constructor(ports: Omit<SessionPorts, 'admitted' | 'ended'>) {
    this.ports = {
      ...ports,
      admitted: (session, hello) => this.#admit(session, hello),
      ended: (session) => this.#forget(session),
    }
    this.#streams = new Shares(ports.options.sessionsMax)
  }

  /** A copy, so that the caller may close sessions while it iterates. */
  all(): ClientSession[] {
    return [...this.#sessions]
  }

  accept(stream: FrameStream, remote: Remote): ClientSession {
    const session = new ClientSession(stream, remote, this.ports)
    this.#sessions.add(session)
    this.#streams.add(session.host, 1)
    return session
  }

  close(): void {
    this.#isClosed = true
    for (const session of this.all()) {
      session.goAway()
      session.close()
    }
  }

  #admit(session: ClientSession, hello: Hello): void {
    const { nodeId, sessionsMax } = this.ports.options
    if (this.#isClosed) throw new CacheError('UNAVAILABLE', `${nodeId} is stopping: use another node`)
    if (!this.#streams.allows(session.host, 0))
      throw new CacheError(
        'OVERLOADED',
        `${sessionsMax} client streams are open: close some, or raise limits.streams`,
      )
    const name = `${hello.session}/${hello.lane}`
    const older = this.#bySession.get(name)
    if (older !== undefined && older !== session) {
      if ((older.hello?.streamNumber ?? 0) > hello.streamNumber)
        throw new CacheError('CLOSED', 'a newer stream of this session is open')
      older.close()
    }
    this.#bySession.set(name, session)
  }

  #forget(session: ClientSession): void {
    if (this.#sessions.delete(session)) this.#streams.add(session.host, -1)
    const name = `${session.hello?.session}/${session.hello?.lane}`
    if (this.#bySession.get(name) === session) this.#bySession.delete(name)
  }
}
