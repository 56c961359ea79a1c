/**
 * Queries all nodes of a cluster in parallel, to collect data that is local to each node. One reachable node supplies
 * the list of nodes. Unresponsive nodes are reported alongside the answers of the other nodes.
 *
 * If a node does not answer at its advertised address, the client looks for another way to it (node-routes.ts).
 */

import { CacheError, type ErrorCode, toCacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { AdminApi, NodeViewMessage } from '../wire/services/admin.ts'
import type { AdminRelay } from '../wire/tunnel.ts'
import { type AdminChannelPort, adminClient } from './admin-client.ts'
import { checkTexts } from './arguments.ts'
import { keyOfRoute, type NodeRoute, NodeRoutes, patienceMs } from './node-routes.ts'

export type OpenChannel = (address: string, relay?: AdminRelay, isAdvertised?: boolean) => AdminChannelPort

export interface AskedNode {
  /** The node's id, or an empty string if it is unknown which node has this address. */
  readonly nodeId: string
  readonly address: string
}

export interface SilentNode extends AskedNode {
  readonly reason: string
}

export interface Answers<Reply> {
  readonly answers: readonly Reply[]
  readonly missing: readonly SilentNode[]
}

type Request<Method extends keyof AdminApi> = Parameters<AdminApi[Method]>[0]
type Reply<Method extends keyof AdminApi> = Awaited<ReturnType<AdminApi[Method]>>

const NO_ANSWER_CODES: readonly ErrorCode[] = ['UNAVAILABLE', 'TIMEOUT', 'NOT_READY']
/** With these errors, the address may lead nowhere, or to a stranger who has taken it over. */
const WRONG_WAY_CODES: readonly ErrorCode[] = [
  'UNAVAILABLE',
  'UNAUTHENTICATED',
  'CONFIGURATION',
  'PROTOCOL_ERROR',
]
/** The most relays that one search tries. */
const RELAYS_MAX = 2

export class EveryNode {
  readonly #open: OpenChannel
  readonly #addresses: readonly string[]
  readonly #timeoutMs: number
  /** The open channels, by `keyOfRoute`. */
  readonly #channels = new Map<string, AdminChannelPort>()
  /** The routes on which the last call got no answer. They are tried last. */
  readonly #silent = new Set<string>()
  readonly #routes = new NodeRoutes({
    // The cast is safe, because a node answers each method with that method's reply.
    status: async (route, timeoutMs) => (await this.#call(route, 'status', {}, timeoutMs)) as Reply<'status'>,
    mappedAddresses: () =>
      this.#addresses.filter((given) => this.#members.every(({ address }) => address !== given)),
    relayAddresses: (node) =>
      this.#members.some(({ nodeId, state }) => nodeId === node.nodeId && state !== 'failed')
        ? this.#allAddresses()
            .filter((address) => address !== node.address && !this.#silent.has(address))
            .slice(0, RELAYS_MAX)
        : [],
    release: (route) => this.#closeChannel(keyOfRoute(route)),
  })
  readonly #scheduler: Scheduler | undefined
  #members: readonly NodeViewMessage[] = []
  #isClosed = false

  /**
   * @param addresses the addresses of some of the cluster's nodes. One reachable node is enough.
   * @param scheduler lets a call look for another route while its own is silent, instead of only after an error
   */
  constructor(open: OpenChannel, addresses: readonly string[], timeoutMs: number, scheduler?: Scheduler) {
    this.#scheduler = scheduler
    this.#open = open
    this.#addresses = addresses
    this.#timeoutMs = timeoutMs
  }

  /** The nodes that the last call of `list` returned. */
  get members(): readonly NodeViewMessage[] {
    return this.#members
  }

  /**
   * Returns a client for calls that any node can answer. The client tries the user-supplied addresses first, and then
   * keeps using the node that answered.
   */
  any(timeoutMs: number = this.#timeoutMs): AdminApi {
    const channels = this.#allAddresses().map((address) => ({ call: this.#call.bind(this, { address }) }))
    return adminClient(channels, timeoutMs)
  }

  /** Asks for the current nodes, and remembers them. */
  async list(timeoutMs?: number): Promise<readonly NodeViewMessage[]> {
    const { nodes } = await this.any(timeoutMs).listNodes({})
    this.#members = nodes
    this.#routes.keep(nodes)
    for (const [key, { address }] of this.#channels)
      if (!this.#addresses.includes(address) && !nodes.some((node) => node.address === address))
        this.#closeChannel(key)
    return nodes
  }

  /**
   * Finds the current nodes. If no node answers, the result falls back to the last known nodes, or to the user-supplied
   * addresses.
   */
  async find(): Promise<readonly AskedNode[]> {
    await this.list().catch((error: unknown) => {
      if (!NO_ANSWER_CODES.includes(toCacheError(error).code)) throw error
    })
    return this.#nodesToAsk()
  }

  /** Finds the nodes, and sends each the same request. */
  async askAll<Method extends keyof AdminApi>(
    method: Method,
    request: Request<Method>,
  ): Promise<Answers<Reply<Method>>> {
    await this.find()
    return this.ask(method, () => request)
  }

  /**
   * Sends a request to every known node. Call `find` first.
   * @param requestFor returns the request for a node, or undefined to skip the node
   * @throws CacheError if no node answers successfully: the first error that a node returned, or otherwise UNAVAILABLE
   */
  async ask<Method extends keyof AdminApi>(
    method: Method,
    requestFor: (node: AskedNode) => Request<Method> | undefined,
    timeoutMs?: number,
  ): Promise<Answers<Reply<Method>>> {
    const { answers, missing, refusal } = await this.gather(method, requestFor, timeoutMs)
    if (answers.length === 0 && missing.length > 0)
      throw refusal ?? new CacheError('UNAVAILABLE', missing.map(({ reason }) => reason).join('\n'))
    return { answers, missing }
  }

  /** Works like `ask`, but does not throw if no node answers. */
  async gather<Method extends keyof AdminApi>(
    method: Method,
    requestFor: (node: AskedNode) => Request<Method> | undefined,
    timeoutMs: number = this.#timeoutMs,
  ): Promise<Answers<Reply<Method>> & { readonly refusal?: CacheError | undefined }> {
    const answers: Reply<Method>[] = []
    const missing: SilentNode[] = []
    let refusal: CacheError | undefined
    await Promise.all(
      this.#nodesToAsk().map(async (node) => {
        const request = requestFor(node)
        if (request === undefined) return
        try {
          // The cast is safe, because a node answers each method with that method's reply.
          answers.push((await this.#callNode(node, method, request, timeoutMs)) as Reply<Method>)
        } catch (error) {
          const failure = toCacheError(error)
          if (!NO_ANSWER_CODES.includes(failure.code)) refusal ??= failure
          missing.push({ ...node, reason: failure.message })
        }
      }),
    )
    return { answers, missing, refusal }
  }

  close(): void {
    this.#isClosed = true
    for (const channel of this.#channels.values()) channel.close()
    this.#channels.clear()
  }

  #nodesToAsk(): readonly AskedNode[] {
    if (this.#members.length === 0) return this.#addresses.map((address) => ({ nodeId: '', address }))
    return this.#members.map(({ nodeId, address }) => ({ nodeId, address }))
  }

  /** Returns the user-supplied addresses and then the advertised ones. Those that did not answer come last. */
  #allAddresses(): string[] {
    const addresses = [...new Set([...this.#addresses, ...this.#members.map(({ address }) => address)])]
    return addresses.sort((a, b) => Number(this.#silent.has(a)) - Number(this.#silent.has(b)))
  }

  /** Calls the node on its present route. If that fails or stays silent, the call is repeated on another route. */
  #callNode(node: AskedNode, method: keyof AdminApi, request: object, timeoutMs: number): Promise<object> {
    if (node.nodeId === '') return this.#call(node, method, request, timeoutMs)
    const callOn = async (route: NodeRoute): Promise<object> => {
      const reply = await this.#call(route, method, request, timeoutMs)
      if (!('nodeId' in reply) || reply.nodeId === node.nodeId) return reply
      throw new CacheError('UNAVAILABLE', `${route.address} leads to ${String(reply.nodeId)}`)
    }
    const route = this.#routes.next(node, timeoutMs)
    const search = (): Promise<NodeRoute | undefined> => this.#routes.search(node, route, timeoutMs)
    return new Promise((resolve, reject) => {
      const timer = this.#scheduler?.after(patienceMs(timeoutMs), () => {
        void search().then((found) => {
          // Errors of the second call are dropped, because the first one still ends by itself.
          if (found !== undefined && keyOfRoute(found) !== keyOfRoute(route))
            callOn(found).then(resolve, () => {})
        })
      })
      callOn(route)
        .finally(() => timer?.cancel())
        .catch(async (error: unknown) => {
          const found = WRONG_WAY_CODES.includes(toCacheError(error).code) && (await search())
          if (!found) throw error
          return callOn(found)
        })
        .then(resolve, reject)
    })
  }

  #closeChannel(key: string): void {
    this.#channels.get(key)?.close()
    this.#channels.delete(key)
    this.#silent.delete(key)
  }

  async #call(route: NodeRoute, method: keyof AdminApi, request: object, timeoutMs: number): Promise<object> {
    if (this.#isClosed) throw closedError()
    checkTexts(request)
    const key = keyOfRoute(route)
    const isOutside = !this.#members.some(({ address }) => this.#addresses.includes(address))
    const channel =
      this.#channels.get(key) ??
      this.#open(route.address, route.relay, isOutside && !this.#addresses.includes(route.address))
    this.#channels.set(key, channel)
    try {
      const reply = await channel.call(method, request, timeoutMs)
      this.#silent.delete(key)
      return reply
    } catch (error) {
      if (this.#isClosed) throw closedError()
      if (NO_ANSWER_CODES.includes(toCacheError(error).code) && this.#channels.has(key)) this.#silent.add(key)
      throw error
    }
  }
}

export function closedError(): CacheError {
  return new CacheError('CLOSED', 'the admin client is closed: call connectAdmin for a new one')
}
