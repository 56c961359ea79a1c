/**
 * Manages the streams of the gRPC calls Subscribe and Watch. A stream ends when its caller cancels, the node stops, the
 * caller's credentials expire or are revoked, or the caller may no longer read any of its keys or channels.
 *
 * The credentials are checked here, because the internal client that feeds a stream uses tokens of the node, and would
 * not notice that the caller's credentials have ended.
 */

import type { CacheClient } from '../../client/cache-client.ts'
import { RegionCalls } from '../../client/calls/region-calls.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import { literalStart } from '../../client/searches/literal-start.ts'
import { watch } from '../../client/watches/watching-calls.ts'
import { abortedError, CacheError, toCacheError } from '../../kernel/errors.ts'
import type { ConnectionBudget } from '../../kernel/memory/connection-budget.ts'
import { everyAligned, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import { type AccessTable, May } from '../../security/access.ts'
import type { Audit } from '../../security/audit.ts'
import type { Caller } from '../../security/audited-admin.ts'
import type { Callers } from '../../security/callers.ts'
import type { Identity } from '../../security/identity.ts'
import type {
  CacheStreams,
  ReplyWire,
  StreamContext,
  StreamReply,
  StreamRequests,
} from '../../wire/services/cache-streams.ts'
import type { CallerGateways } from './caller-gateways.ts'
import { Outbox } from './outbox.ts'
import { callOptions } from './request-options.ts'
import { RewindingHistory } from './rewinding-history.ts'
import { SharedChanges } from './shared-changes.ts'
import { FEEDS } from './stream-feeds.ts'

/**
 * How often the credentials and the permission of a stream are checked. The credentials are also checked before each
 * reply.
 */
const CHECK_INTERVAL_MS = 1_000
const ANSWER_BYTES_MIN = 4096
/** How long the caller of a stream that has ended may take for the rest of a half-written reply. */
const LAST_REPLY_MS = 30_000

export interface OpenStreamsPorts {
  readonly gateways: Pick<CallerGateways, 'use'>
  readonly callers: Pick<Callers, 'refusal'>
  /** Returns the access rules, or undefined until a topology is committed. */
  table(): AccessTable | undefined
  readonly connections: ConnectionBudget
  readonly audit: Audit
  readonly scheduler: Scheduler
  readonly valueBytesMax: number
  noteAllocated(bytes: number): void
}

export class OpenStreams {
  readonly #ports: OpenStreamsPorts
  /** One controller for each open stream. It is aborted with the error that ends the stream. */
  readonly #controllers = new Set<AbortController>()
  /** The number of changes that all Watch streams have sent lately. Each check of a stream halves its part. */
  #recentChanges = 0
  readonly #sharedChanges = new SharedChanges()
  #isStopped = false

  constructor(ports: OpenStreamsPorts) {
    this.#ports = ports
  }

  readonly serve: CacheStreams<Caller> = async (method, request, call, caller) => {
    if (this.#isStopped) throw stoppingError()
    if (call.signal.aborted) throw abortedError(call.signal)
    const { gateways, scheduler, valueBytesMax, noteAllocated } = this.#ports
    const controller = new AbortController()
    const { signal } = controller
    const ended = new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve()))
    call.signal.addEventListener('abort', () => controller.abort(abortedError(call.signal)))
    let recentChanges = 0
    const setRecentChanges = (count: number): void => {
      this.#recentChanges += count - recentChanges
      recentChanges = count
    }
    const beginReply = (reply: StreamReply): void => {
      this.#checkCredentials(caller, controller)
      if ('change' in reply && !signal.aborted) setRecentChanges(recentChanges + 1)
    }
    const send: StreamContext['send'] = (reply, onSent, encoding) => {
      beginReply(reply)
      if (!signal.aborted) call.send(reply, onSent, encoding)
    }
    const wire: ReplyWire = {
      frame(reply, expandedBytes) {
        beginReply(reply)
        return call.frame(reply, expandedBytes)
      },
      write: call.write,
      reset: call.reset,
    }
    const share = this.#ports.connections.open(caller.address)
    share.connection = call.connection
    const cancel = (error: CacheError): void => {
      controller.abort(error)
      call.reset()
    }
    const outbox = new Outbox(send, share, cancel, wire)
    if (method === 'watch') share.noteWatch()
    signal.addEventListener('abort', () => outbox.close())
    let checkPermission: (() => void) | undefined
    const checkTimer = everyAligned(scheduler, CHECK_INTERVAL_MS, () => {
      this.#checkCredentials(caller, controller)
      checkPermission?.()
      setRecentChanges(Math.floor(recentChanges / 2))
    })
    const options = callOptions({ timeoutMs: call.timeoutMs, signal })
    this.#controllers.add(controller)
    try {
      await gateways.use(caller.identity, async (clients) => {
        const client = await clients(request.region)
        checkPermission = (): void => {
          const regionId = regionIdOf(client)
          if (regionId === undefined) return
          const refusal = streamRefusal(this.#ports.table(), caller.identity, regionId, method, request)
          if (refusal !== undefined) this.#refuse('client.called', refusal, caller, controller)
        }
        checkPermission()
        signal.throwIfAborted()
        const fail = (error: CacheError): void => controller.abort(error)
        await FEEDS[method](request, {
          client,
          outbox,
          sharedChanges: this.#sharedChanges,
          options,
          ended,
          fail,
          scheduler,
          valueBytesMax,
          noteAllocated,
          watch: (name, given) =>
            watch(new RegionCalls(client.core, client.handle), name, given, {
              answerBytesMax: () => this.#answerBytesMax(recentChanges, client),
              History: RewindingHistory,
            }),
        })
      })
    } catch (error) {
      controller.abort(toCacheError(error))
    } finally {
      checkTimer.cancel()
      this.#controllers.delete(controller)
      setRecentChanges(0)
    }
    await this.#finishReply(outbox, call.signal)
    throw signal.reason
  }

  async #finishReply(outbox: Outbox, callSignal: AbortSignal): Promise<void> {
    let timer: Timer | undefined
    await outbox.finishReply(
      new Promise((resolve) => {
        timer = this.#ports.scheduler.after(LAST_REPLY_MS, resolve)
        if (callSignal.aborted) resolve()
        else callSignal.addEventListener('abort', () => resolve())
      }),
    )
    timer?.cancel()
  }

  /** Ends all streams, and refuses new ones. */
  stop(): void {
    this.#isStopped = true
    for (const controller of this.#controllers) controller.abort(stoppingError())
  }

  /**
   * A watch queues whole answers, and may get one from each node at the same moment. The watches share the memory for
   * that in proportion to their recent changes. Each has at least an equal share, because a burst may wake all of them.
   */
  #answerBytesMax(recentChanges: number, { core }: CacheClient<RawValue>): number {
    const equalDivisor = this.#controllers.size
    const divisor = recentChanges === 0 ? equalDivisor : this.#recentChanges / recentChanges
    const answerCount = Math.max(1, Math.min(divisor, equalDivisor) * core.router.topology.nodes.length)
    return Math.max(ANSWER_BYTES_MIN, this.#ports.connections.messageBytesForEachOf(answerCount))
  }

  #checkCredentials(caller: Caller, controller: AbortController): void {
    const refusal = this.#ports.callers.refusal(caller.identity)
    if (refusal !== undefined) this.#refuse('client.expired', refusal, caller, controller)
  }

  #refuse(
    action: 'client.expired' | 'client.called',
    refusal: CacheError,
    { identity, address }: Caller,
    controller: AbortController,
  ): void {
    if (controller.signal.aborted) return
    const details = { code: refusal.code, reason: refusal.message }
    this.#ports.audit.record({ action, outcome: 'refused', caller: identity, address, details })
    controller.abort(refusal)
  }
}

/**
 * Returns undefined while the region is dropped. If a region with the same name is created, the stream continues there.
 */
function regionIdOf({ core, handle }: CacheClient<RawValue>): number | undefined {
  return core.router.topology.regions.find(({ name }) => name === handle.name)?.regionId
}

function stoppingError(): CacheError {
  return new CacheError('UNAVAILABLE', 'this node is stopping: open the stream at another one')
}

/**
 * Checks whether the caller may read any of the keys or channels of a Watch or Subscribe stream. If not, the stream
 * must fail: the nodes silently filter out what the caller may not read, which would look as if nothing happened.
 * For a pattern, only the text before the first wildcard counts.
 * @returns the error that ends the stream, if any
 */
function streamRefusal(
  table: AccessTable | undefined,
  identity: Identity,
  regionId: number,
  method: keyof StreamRequests,
  { key, channel, pattern }: Partial<StreamRequests['watch'] & StreamRequests['subscribe']>,
): CacheError | undefined {
  const access = table?.of(identity)
  const { prefix, isWhole } =
    pattern === undefined ? { prefix: key ?? channel, isWhole: true } : literalStart(pattern)
  // A request without a key, channel or pattern passes here, because stream-feeds.ts rejects it with a better error.
  if (access === undefined || prefix === undefined || (isWhole && prefix === '')) return undefined
  const kind = method === 'watch' ? 'key' : 'channel'
  const grants = kind === 'key' ? access.keys(regionId) : access.channels(regionId)
  const name = Buffer.from(prefix)
  const isAllowed = grants[isWhole ? 'allow' : 'allowSome'](May.read, name, 0, name.length)
  return isAllowed ? undefined : table?.refusal(identity, May.read, kind, regionId, name)
}
