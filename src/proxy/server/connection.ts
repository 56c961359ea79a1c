/**
 * The pipeline of one connection. It reads commands, runs as many concurrently as their order and the limits allow, and
 * writes the replies.
 *
 * Invariants:
 * - Commands start in the order in which they arrive, and replies are sent in that order.
 * - `heldBytes` counts all data that the connection holds, except the values that running reads have yet to return. To
 *   bound these values, the window of concurrent commands starts small, grows with each reply, and shrinks when replies
 *   are large.
 * - The connection keeps running commands while replies are unread, up to a limit, because many clients send a whole
 *   pipeline before they read.
 */

import type { Duplex } from 'node:stream'
import type { Scheduler } from '../../kernel/scheduler.ts'
import {
  BUDGET_WAIT_MS,
  LOGIN_MS,
  OUTPUT_BYTES_MAX,
  OUTPUT_PAUSE_BYTES,
  OUTPUT_PAUSE_MS,
  PIPELINE_MAX,
  REQUEST_BYTES_MAX,
  UNAUTHENTICATED_BYTES_MAX,
} from '../limits.ts'
import { overloaded, quoted, toReplyError } from '../resp/errors.ts'
import { type Binary, encodeReply, type Reply, ReplyError } from '../resp/reply.ts'
import { RequestParser } from '../resp/request-parser.ts'
import type { ArgumentBudget } from './argument-budget.ts'
import { type Action, answer, type DeferredAction, Dispatcher } from './dispatcher.ts'
import { Output, offHeapIfLong } from './output.ts'
import type { RefusalLog } from './refusal-log.ts'
import { Session, type SessionPorts } from './session.ts'
import type { SharedTurn } from './shared-turn.ts'

export type DropReason =
  'protocol' | 'password' | 'output' | 'memory' | 'cluster' | 'messages' | 'connections' | 'stop'

export interface ConnectionPorts
  extends Pick<SessionPorts, 'id' | 'startedMs' | 'clock' | 'accounts' | 'metrics' | 'missed' | 'warn'> {
  readonly scheduler: Scheduler
  readonly turn: SharedTurn
  readonly budgets: Readonly<Record<DeferredAction['budget'], ArgumentBudget>>
  readonly address: string
  readonly refusals: RefusalLog
  /** Reports that the connection's `heldBytes` has changed by `bytes`. */
  held(bytes: number): void
  dropped(reason: DropReason): void
  closed(): void
}

/** Reserves the position of a reply in the output queue. `text` is undefined until the reply is ready. */
interface Slot {
  text: Binary | Buffer | undefined
}

const WINDOW_FIRST = 8
/**
 * When a connection becomes idle, its limit on concurrent commands drops to at most this value. The limit was tuned to
 * past replies, and the next pipeline may have much larger replies.
 */
const WINDOW_IDLE_MAX = 128
const WINDOW_BYTES = 16 * 1024 * 1024
/**
 * Even while no command can start, the connection keeps reading from the socket until it has buffered this many bytes.
 */
const READ_AHEAD_BYTES = 64 * 1024
/** The maximum number of queued replies. Fast replies, for example to PING, can pile up behind a slow command. */
const SLOTS_MAX = 8 * PIPELINE_MAX
/** The memory overhead of each queued reply, in addition to its length. */
const SLOT_BYTES = 128
const LARGE_REPLY_BYTES = 128 * 1024
/** How long a client has to close its side after the last reply. */
const LINGER_MS = 1000

export class Connection {
  readonly #socket: Duplex
  readonly #ports: ConnectionPorts
  readonly #parser = new RequestParser()
  readonly #output: Output
  readonly #session: Session
  readonly #dispatcher: Dispatcher
  readonly #slots: Slot[] = []
  /**
   * The lifecycle state. While `draining`, the connection accepts no new input, but still starts the commands that it
   * has received. While `ending`, the connection only waits for running commands.
   */
  #state: 'open' | 'draining' | 'ending' | 'closed' = 'open'
  /**
   * The next command, which is parsed but waits for earlier commands. The following two fields hold its size and name.
   */
  #next: Action | DeferredAction | undefined
  #nextBytes = 0
  #nextName: Binary = ''
  /**
   * Releases the reservation that the command `#next` holds in the proxy-wide limit on arguments (`ArgumentBudget`).
   */
  #releaseNext: (() => void) | undefined
  /**
   * The time since which the command `#next` has been waiting because of the proxy-wide limit on arguments
   * (`ArgumentBudget`).
   */
  #waitingSinceMs: number | undefined
  /** The sum of `Action.weight` over the running commands, kept separately for each value of `Action.order`. */
  readonly #running = { keys: 0, message: 0, alone: 0 }
  #window = WINDOW_FIRST
  #requestBytes = 0
  #replyBytes = 0
  #isTurnDue = false
  /**
   * The start times of two timeouts. `#admittedMs` is when the connection began to wait for a password. `#flowingMs` is
   * when it began to wait for the client to read its replies. While there is no such wait, `check` keeps setting the
   * field to the current time.
   */
  #admittedMs: number
  #flowingMs: number
  heldBytes = 0

  constructor(socket: Duplex, ports: ConnectionPorts) {
    this.#socket = socket
    this.#ports = ports
    this.#output = new Output(socket, () => this.#turnSoon())
    this.#admittedMs = ports.clock.monotonicMs()
    this.#flowingMs = this.#admittedMs
    this.#session = new Session({
      ...ports,
      push: (message) => this.#put(this.#newSlot(), message[this.#session.protocol]),
      failed: (name, error) => this.#failed(name, error),
      interrupted: () => this.#interrupted(),
      hold: (bytes) => {
        this.#requestBytes += bytes
        this.#updateHeldBytes()
        return this.#state !== 'closed'
      },
      quit: () => this.#end(),
      disconnected: () => this.drop('cluster'),
    })
    this.#dispatcher = new Dispatcher(this.#session)
    socket.on('data', (chunk: Buffer) => {
      if (this.#state !== 'open') return
      this.#parser.push(chunk)
      this.#updateHeldBytes()
      this.#turnSoon()
    })
    socket.on('end', () => this.drain())
    socket.on('error', () => {})
    // Run the commands that have already arrived, even though the client has closed the socket. A client may send its
    // last invalidations and exit without reading the replies.
    socket.on('close', () =>
      socket.writableEnded || this.#session.isStranger ? this.#close() : this.drain(),
    )
  }

  /** Answers the commands that have already arrived, and then ends the connection. */
  drain(): void {
    if (this.#state === 'open') this.#state = 'draining'
    this.#turnSoon()
  }

  drop(reason: DropReason): void {
    if (this.#state !== 'closed') this.#ports.dropped(reason)
    this.#close()
  }

  /** Enforces the time limits. To be called about once a second. */
  check(nowMs: number): void {
    if (!this.#session.isStranger) this.#admittedMs = nowMs
    const isWaitingForReader =
      this.#state === 'open' ? this.#unreadBytes >= OUTPUT_PAUSE_BYTES : this.#output.unreadBytes > 0
    if (!isWaitingForReader) this.#flowingMs = nowMs
    if (nowMs - this.#admittedMs > LOGIN_MS) this.drop('password')
    else if (nowMs - this.#flowingMs > OUTPUT_PAUSE_MS) this.drop('output')
    else if (nowMs - (this.#waitingSinceMs ?? nowMs) > BUDGET_WAIT_MS) {
      this.#discardNext()
      this.#next = answer(
        overloaded(`it has waited ${BUDGET_WAIT_MS} ms for other commands with many arguments`),
      )
      this.#turnSoon()
    }
  }

  get #unreadBytes(): number {
    return this.#replyBytes + this.#output.unreadBytes
  }

  #pump(): void {
    let isStarved = false
    while ((this.#state === 'open' || this.#state === 'draining') && this.#hasRoom()) {
      this.#next ??= this.#read()
      if (this.#next?.order === 'deferred') this.#tryPrepare(this.#next)
      const action = this.#next
      isStarved = action === undefined
      if (action === undefined || action.order === 'deferred') break
      const { keys, message } = this.#running
      if (action.order !== 'keys' && keys + (action.order === 'alone' ? message : 0) > 0) break
      this.#beginNext(action)
    }
    if (isStarved && this.#state === 'draining') this.#end()
    if (this.#state === 'open' && !isStarved && this.#parser.heldBytes > READ_AHEAD_BYTES)
      this.#socket.pause()
    else if (this.#socket.isPaused()) this.#socket.resume()
    this.#updateHeldBytes()
  }

  #hasRoom(): boolean {
    const { keys, message, alone } = this.#running
    if (alone > 0 || keys + message >= this.#window || this.#slots.length >= SLOTS_MAX) return false
    const unreadMax = this.#session.isStranger ? UNAUTHENTICATED_BYTES_MAX : OUTPUT_PAUSE_BYTES
    return (this.#requestBytes < WINDOW_BYTES || this.#next !== undefined) && this.#unreadBytes < unreadMax
  }

  #tryPrepare({ budget: kind, argumentCount, prepare }: DeferredAction): void {
    // A command with very many arguments first waits for the connection's earlier commands to finish. If it reserved
    // its arguments now, it would tie up much of the shared budget while it waits.
    if (kind === 'long' && this.#running.keys + this.#running.message > 0) return
    const budget = this.#ports.budgets[kind]
    if (!budget.tryReserve(argumentCount, this.#resume)) {
      this.#waitingSinceMs ??= this.#ports.clock.monotonicMs()
      return
    }
    this.#waitingSinceMs = undefined
    this.#releaseNext = () => budget.release(argumentCount)
    this.#next = prepare()
  }

  readonly #resume = (): void => this.#pump()

  #discardNext(): void {
    if (this.#next?.order === 'deferred') this.#ports.budgets[this.#next.budget].leaveQueue(this.#resume)
    this.#releaseNext?.()
    this.#next = this.#releaseNext = this.#waitingSinceMs = undefined
  }

  #read(): Action | DeferredAction | undefined {
    try {
      const words = this.#parser.next(
        this.#session.isStranger ? UNAUTHENTICATED_BYTES_MAX : REQUEST_BYTES_MAX,
      )
      if (words === undefined) return undefined
      const { requestBytes } = this.#parser
      const { queuedBytes } = this.#dispatcher
      const action = this.#dispatcher.prepare(words, requestBytes)
      this.#nextName = words[0] ?? ''
      // Subtract the growth of the MULTI queue (`queuedBytes`), so that no byte is counted twice. A queued command thus
      // counts only in `queuedBytes`. When EXEC empties the queue, those bytes are charged to the EXEC command instead.
      this.#nextBytes = requestBytes + queuedBytes - this.#dispatcher.queuedBytes
      this.#requestBytes += this.#nextBytes
      return action
    } catch (error) {
      this.#ports.dropped('protocol')
      this.#fill(this.#newSlot(), toReplyError(error))
      this.#end()
      return undefined
    }
  }

  #beginNext({ order, weight, run }: Action): void {
    const bytes = this.#nextBytes
    const name = this.#nextName
    const release = this.#releaseNext
    this.#next = this.#releaseNext = undefined
    const slot = this.#newSlot()
    this.#running[order] += weight
    const finish = (reply: Reply): void => {
      release?.()
      this.#running[order] -= weight
      this.#requestBytes -= bytes
      if (reply instanceof ReplyError) this.#failed(name.toLowerCase(), reply)
      this.#fill(slot, reply)
      const fitting = Math.ceil((WINDOW_BYTES * weight) / (slot.text?.length ?? 1))
      this.#window = Math.min(this.#window + weight, fitting, PIPELINE_MAX)
    }
    let reply: Reply | Promise<Reply>
    try {
      reply = run()
    } catch (error) {
      reply = toReplyError(error)
    }
    if (reply instanceof Promise) reply.then(finish, (error: unknown) => finish(toReplyError(error)))
    else finish(reply)
  }

  #failed(command: Binary, error: ReplyError): void {
    const { address, refusals } = this.#ports
    const { name, isStranger } = this.#session
    // Log refused commands only for authenticated connections. The log tracks a limited number of distinct errors, and
    // unauthenticated clients must not be able to use that number up.
    if (!isStranger) refusals.add(command, error, name === '' ? address : `${quoted(name)} at ${address}`)
  }

  /**
   * Ends the connection, to signal to a subscriber that published messages may have been lost. Running commands get
   * their replies first, so that the client does not repeat those commands after reconnecting.
   */
  #interrupted(): void {
    this.#ports.metrics.messageGaps++
    this.#ports.dropped('messages')
    this.#end()
  }

  #newSlot(): Slot {
    const slot = { text: undefined }
    this.#slots.push(slot)
    return slot
  }

  #fill(slot: Slot, reply: Reply): void {
    if (this.#state === 'closed') return
    if (reply instanceof ReplyError) this.#ports.metrics.error(reply)
    try {
      this.#put(slot, encodeReply(reply, this.#session.protocol))
    } catch {
      // Encoding fails if the reply exceeds the maximum length of a JavaScript string.
      this.drop('output')
    }
  }

  #put(slot: Slot, text: Binary): void {
    slot.text = offHeapIfLong(text)
    this.#replyBytes += text.length + SLOT_BYTES
    if (this.#unreadBytes > OUTPUT_BYTES_MAX) this.drop('output')
    // Count a large reply towards the memory limit immediately. Waiting for the next event-loop turn would let many
    // large replies pile up unnoticed.
    else if (text.length > LARGE_REPLY_BYTES) this.#updateHeldBytes()
    this.#turnSoon()
  }

  #turnSoon(): void {
    if (this.#isTurnDue) return
    this.#isTurnDue = true
    this.#ports.turn.add(this.#turn)
  }

  /** Writes all ready replies in one batch, and starts as many further commands as the limits allow. */
  readonly #turn = (): void => {
    this.#isTurnDue = false
    const socket = this.#socket
    if (this.#state === 'closed' || socket.writableEnded) return
    let count = 0
    for (const { text } of this.#slots) {
      if (text === undefined) break
      this.#output.add(text)
      this.#replyBytes -= text.length + SLOT_BYTES
      count++
    }
    this.#slots.splice(0, count)
    this.#output.flush()
    this.#pump()
    if (this.#slots.length > 0 || this.#waitingSinceMs !== undefined) return
    this.#window = Math.min(this.#window, WINDOW_IDLE_MAX)
    if (this.#state !== 'ending') return
    if (socket.destroyed) this.#close()
    else this.#output.end(() => this.#linger())
  }

  /**
   * Gives the client LINGER_MS to close its side of the socket. Closing a socket with unread input would reset the TCP
   * connection, and the client could lose the last replies.
   */
  #linger(): void {
    if (this.#socket.destroyed) return
    const timer = this.#ports.scheduler.after(LINGER_MS, () => this.#close())
    this.#socket.once('close', () => timer.cancel())
  }

  #updateHeldBytes(): void {
    const held =
      this.#parser.heldBytes +
      this.#session.heldBytes +
      this.#dispatcher.queuedBytes +
      this.#requestBytes +
      this.#unreadBytes
    const change = (this.#state === 'closed' ? 0 : held) - this.heldBytes
    this.heldBytes += change
    this.#ports.held(change)
  }

  #end(): void {
    if (this.#state === 'closed') return
    this.#state = 'ending'
    this.#discardNext()
    void this.#session.subscriptions.close()
    this.#turnSoon()
  }

  #close(): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#discardNext()
    // The queued replies are freed explicitly, because running commands keep this connection object in memory.
    this.#slots.length = 0
    this.#output.discard()
    this.#socket.destroy()
    this.#session.close()
    this.#updateHeldBytes()
    this.#ports.closed()
  }
}
