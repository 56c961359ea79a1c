/**
 * Queries all nodes of a cluster in parallel, to collect data that is local to each node. One reachable node supplies
 * the list of nodes. Unresponsive nodes are reported alongside the answers of the other nodes.
 *
 * If a node does not answer at its advertised address, the client falls back to any user-supplied address that leads to
 * the same node.
 */

import { CacheError, type ErrorCode, toCacheError } from '../kernel/errors.ts'
import type { AdminApi, NodeViewMessage } from '../wire/admin.ts'
import { type AdminChannelPort, adminClient } from './admin-client.ts'
import { checkTexts } from './arguments.ts'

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
/**
 * The time in milliseconds within which a node must answer at its advertised address. After that, the user-supplied
 * addresses are tried.
 */
const ADVERTISED_MS = 1000

export class EveryNode {
  readonly #open: (address: string) => AdminChannelPort
  readonly #addresses: readonly string[]
  readonly #timeoutMs: number
  /** The open channels, keyed by address. */
  readonly #channels = new Map<string, AdminChannelPort>()
  /** Addresses at which the last call got no answer. They are tried last. */
  readonly #silent = new Set<string>()
  /** Maps a node's advertised address to the address at which the node was actually reached. */
  readonly #routes = new Map<string, string>()
  #members: readonly NodeViewMessage[] = []
  #isClosed = false

  /** @param addresses the addresses of some of the cluster's nodes. One reachable node is enough. */
  constructor(open: (address: string) => AdminChannelPort, addresses: readonly string[], timeoutMs: number) {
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
    const addresses = [...new Set([...this.#addresses, ...this.#members.map(({ address }) => address)])]
    addresses.sort((a, b) => Number(this.#silent.has(a)) - Number(this.#silent.has(b)))
    const channels = addresses.map((address) => ({ call: this.#call.bind(this, address) }))
    return adminClient(channels, timeoutMs)
  }

  /** Asks for the current nodes, and remembers them. */
  async list(timeoutMs?: number): Promise<readonly NodeViewMessage[]> {
    const { nodes } = await this.any(timeoutMs).listNodes({})
    this.#members = nodes
    for (const [address, channel] of this.#channels) {
      if (this.#addresses.includes(address) || nodes.some((node) => node.address === address)) continue
      channel.close()
      this.#channels.delete(address)
      this.#silent.delete(address)
      this.#routes.delete(address)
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
          const address = await this.#routeTo(node, timeoutMs)
          answers.push((await this.#call(address, method, request, timeoutMs)) as Reply<Method>)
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

  async #routeTo(node: AskedNode, timeoutMs: number): Promise<string> {
    const others = this.#addresses.filter((given) =>
      this.#nodesToAsk().every(({ address }) => address !== given),
    )
    if (others.length === 0) return node.address
    const known = this.#routes.get(node.address)
    if (known === undefined) return this.#locate(node, others, timeoutMs)
    // If the known address did not answer last time, look for another address in the background, for the next call.
    // Awaiting the search would make this call wait for two timeouts if the node is down.
    if (this.#silent.has(known)) void this.#locate(node, others, timeoutMs)
    return known
  }

  /**
   * Finds an address at which the node answers. The advertised address is tried first, because a user-supplied address
   * may belong to a load balancer. The promise never rejects.
   */
  async #locate(
    { nodeId, address }: AskedNode,
    others: readonly string[],
    timeoutMs: number,
  ): Promise<string> {
    const tryAt = async (one: string, limitMs: number): Promise<string> => {
      const reply = (await this.#call(one, 'status', {}, limitMs)) as Reply<'status'>
      if (reply.nodeId !== nodeId) throw new CacheError('UNAVAILABLE', `${one} leads to ${reply.nodeId}`)
      return one
    }
    const found = await tryAt(address, Math.min(timeoutMs, ADVERTISED_MS))
      .catch(() => Promise.any(others.map((one) => tryAt(one, timeoutMs))))
      .catch(() => this.#routes.get(address) ?? address)
    this.#routes.set(address, found)
    return found
  }

  async #call(address: string, method: keyof AdminApi, request: object, timeoutMs: number): Promise<object> {
    if (this.#isClosed) throw closedError()
    checkTexts(request)
    const channel = this.#channels.get(address) ?? this.#open(address)
    this.#channels.set(address, channel)
    try {
      const reply = await channel.call(method, request, timeoutMs)
      this.#silent.delete(address)
      return reply
    } catch (error) {
      if (this.#isClosed) throw closedError()
      if (NO_ANSWER_CODES.includes(toCacheError(error).code)) this.#silent.add(address)
      throw error
    }
  }
}

export function closedError(): CacheError {
  return new CacheError('CLOSED', 'the admin client is closed: call connectAdmin for a new one')
}
