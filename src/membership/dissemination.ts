/**
 * The queue of membership updates to gossip. Each update is sent `multiplier · ceil(log10(n + 1))` times, after which
 * nearly every node has it (SWIM, Das, Gupta, Motivala, DSN 2002). Updates travel on probes, on acks and in dedicated
 * frames, and the updates sent least often go first.
 *
 * A newer update about a process replaces the older update, so the queue holds one update per process and one per
 * refused connection. If the queue is full, the update that was sent most often is dropped.
 */

import type { GossipUpdate } from '../wire/peers/gossip-frames.ts'

export function retransmitLimit(multiplier: number, memberCount: number): number {
  return multiplier * Math.ceil(Math.log10(memberCount + 1))
}

interface Item {
  readonly update: GossipUpdate
  sent: number
}

export class Dissemination {
  readonly #queueMax: number
  readonly #items = new Map<string, Item>()
  #dropped = 0

  constructor(queueMax: number) {
    this.#queueMax = queueMax
  }

  get size(): number {
    return this.#items.size
  }

  /** The number of updates that were dropped before they had been sent as often as intended. */
  get dropped(): number {
    return this.#dropped
  }

  add(update: GossipUpdate): void {
    const key = keyOf(update)
    this.#items.delete(key)
    if (this.#items.size >= this.#queueMax) this.#dropMostSent()
    this.#items.set(key, { update, sent: 0 })
  }

  /** Returns up to `max` updates for one frame and counts them as sent. An update is removed after `limit` sends. */
  take(max: number, limit: number): GossipUpdate[] {
    if (this.#items.size === 0 || max <= 0) return []
    const chosen = [...this.#items].sort(([, a], [, b]) => a.sent - b.sent).slice(0, max)
    for (const [key, item] of chosen) if (++item.sent >= limit) this.#items.delete(key)
    return chosen.map(([, { update }]) => update)
  }

  #dropMostSent(): void {
    let worst: [string, number] | undefined
    for (const [key, { sent }] of this.#items) if (worst === undefined || sent > worst[1]) worst = [key, sent]
    if (worst === undefined) return
    this.#items.delete(worst[0])
    this.#dropped++
  }
}

function keyOf(update: GossipUpdate): string {
  return update.kind === 'member'
    ? `${update.record.nodeId}/${update.record.incarnation}`
    : `${update.nodeId}/${update.incarnation}/${update.by}`
}
