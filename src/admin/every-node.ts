/**
 * Queries all nodes of a cluster in parallel, to collect data that is local to each node. One reachable node supplies
 * the list of nodes. Unresponsive nodes are reported alongside the answers of the other nodes.
 *
 * If a node does not answer at its advertised address, the client looks for another way to it (node-routes.ts).
 */

import { CacheError, type ErrorCode, toCacheError } from '../kernel/errors.ts'
import type { AdminApi, NodeViewMessage } from '../wire/admin.ts'
import type { AdminRelay } from '../wire/tunnel.ts'
import { type AdminChannelPort, adminClient } from './admin-client.ts'
import { checkTexts } from './arguments.ts'
import { ADVERTISED_MS, keyOfRoute, type NodeRoute, NodeRoutes } from './node-routes.ts'

export type OpenChannel = (address: string, relay?: AdminRelay) => AdminChannelPort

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
/** The most relays that are tried for a node at a time. */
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
    status: async (route, timeoutMs) => (await this.#call(route, 'status', {}, timeoutMs)) as Reply<'status'>,
    mappedAddresses: () =>
      this.#addresses.filter((given) => this.#members.every(({ address }) => address !== given)),
    relayAddresses: (node) =>
      this.#members.some(({ nodeId, state }) => nodeId === node.nodeId && state !== 'failed')
        ? this.#allAddresses()
            .filter((address) => !this.#silent.has(address))
            .slice(0, RELAYS_MAX)
        : [],
  })
  #members: readonly NodeViewMessage[] = []
  #isClosed = false

  /** @param addresses the addresses of some of the cluster's nodes. One reachable node is enough. */
  constructor(open: OpenChannel, addresses: readonly string[], timeoutMs: number) {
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
    for (const [key, channel] of this.#channels) {
      const { address } = channel
      if (this.#addresses.includes(address) || nodes.some((node) => node.address === address)) continue
      channel.close()
      this.#channels.delete(key)
      this.#silent.delete(key)
    }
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

  async #callNode(
    node: AskedNode,
    method: keyof AdminApi,
    request: object,
    timeoutMs: number,
  ): Promise<object> {
    const callOn = async (route: NodeRoute, limitMs: number = timeoutMs): Promise<object> => {
      const reply = await this.#call(route, method, request, limitMs)
      if (node.nodeId === '' || !('nodeId' in reply) || reply.nodeId === node.nodeId) return reply
      throw new CacheError('UNAVAILABLE', `${route.address} leads to ${String(reply.nodeId)}`)
    }
    if (node.nodeId === '') return callOn(node)
    const known = this.#routes.known(node)
    if (known === undefined) {
      const found = await this.#routes.search(node, timeoutMs)
      if (found !== undefined) return callOn(found)
      this.#routes.remember(node, { address: node.address })
      return callOn(node, Math.max(timeoutMs - ADVERTISED_MS, Math.min(timeoutMs, ADVERTISED_MS)))
    }
    // This search is for the next call. Awaiting it would make this call wait for two timeouts if the node is down.
    if (known.relay !== undefined || this.#silent.has(keyOfRoute(known)))
      void this.#routes.search(node, timeoutMs)
    return callOn(known).catch(async (error: unknown) => {
      const found = toCacheError(error).code === 'UNAVAILABLE' && (await this.#routes.search(node, timeoutMs))
      if (!found) throw error
      return callOn(found)
    })
  }

  async #call(route: NodeRoute, method: keyof AdminApi, request: object, timeoutMs: number): Promise<object> {
    if (this.#isClosed) throw closedError()
    checkTexts(request)
    const key = keyOfRoute(route)
    const channel = this.#channels.get(key) ?? this.#open(route.address, route.relay)
    this.#channels.set(key, channel)
    try {
      const reply = await channel.call(method, request, timeoutMs)
      this.#silent.delete(key)
      return reply
    } catch (error) {
      if (this.#isClosed) throw closedError()
      if (NO_ANSWER_CODES.includes(toCacheError(error).code)) this.#silent.add(key)
      // A relayed channel is not kept, because grpc-js would go on asking for tunnels to a node that may be down.
      if (
        route.relay !== undefined &&
        toCacheError(error).code === 'UNAVAILABLE' &&
        this.#channels.get(key) === channel
      ) {
        this.#channels.delete(key)
        channel.close()
      }
      throw error
    }
  }
}

export function closedError(): CacheError {
  return new CacheError('CLOSED', 'the admin client is closed: call connectAdmin for a new one')
}
