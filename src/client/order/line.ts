/** The pending operations of one key, in the order of their calls. */

import type { RegionOrder } from './region-order.ts'
import type { Turn } from './turn.ts'

/** An operation in the line of one of its keys. */
export class Place {
  readonly turn: Turn
  readonly line: Line
  /** The place of the operation's next key. */
  sibling: Place | undefined
  previous: Place | undefined
  next: Place | undefined
  /** The last write before it. */
  earlierWrite: Place | undefined
  /** Of a write: how many writes entered the line before it. */
  position = 0

  constructor(turn: Turn, line: Line) {
    this.turn = turn
    this.line = line
  }

  /** Whether nothing else concerns the key of the operation, and it has no other key. */
  get isAlone(): boolean {
    const { line } = this
    if (this.previous !== undefined || this.next !== undefined || this.sibling !== undefined) return false
    return line.strays === 0 && line.stores === 0 && line.region.claims.length === 0
  }
}

export class Line {
  readonly region: RegionOrder
  /** With its prefix. */
  readonly key: string
  /** The first operation that is held. None behind it is sent. */
  firstHeld: Place | undefined
  /** Attempts of writes that a node may still receive (strays.ts). */
  strays = 0
  /** Requests of loads whose callers have returned early. */
  stores = 0
  #last: Place | undefined
  #heldCount = 0
  #writesEntered = 0
  #writesLeft = 0
  /** How many writes may be under way; 0: any number. */
  #window = 0

  constructor(region: RegionOrder, key: string) {
    this.region = region
    this.key = key
  }

  get isIdle(): boolean {
    return this.#last === undefined && this.strays === 0 && this.stores === 0
  }

  /** Adds the operation behind those of earlier calls. Only the steps of a long list do not come last. */
  add(turn: Turn): Place {
    const place = new Place(turn, this)
    let previous = this.#last
    let next: Place | undefined
    for (; previous !== undefined && turn.isBefore(previous.turn); previous = previous.previous)
      next = previous
    place.previous = previous
    place.next = next
    place.earlierWrite = previous?.turn.access === 'write' ? previous : previous?.earlierWrite
    if (previous !== undefined) previous.next = place
    if (next === undefined) this.#last = place
    else next.previous = place
    if (turn.access === 'write') {
      place.position = this.#writesEntered++
      setEarlierWrite(next, place)
    }
    return place
  }

  remove({ turn, previous, next, earlierWrite }: Place): void {
    if (previous !== undefined) previous.next = next
    if (next === undefined) this.#last = previous
    else next.previous = previous
    if (turn.access !== 'write') return
    setEarlierWrite(next, earlierWrite)
    this.#writesLeft++
    if (this.#window > 0) this.#window++
  }

  held(place: Place): void {
    this.#heldCount++
    if (this.firstHeld === undefined || place.turn.isBefore(this.firstHeld.turn)) this.firstHeld = place
  }

  /** @param place its turn is not held any more */
  released(place: Place): void {
    this.#heldCount--
    if (place !== this.firstHeld) return
    let first = this.#heldCount === 0 ? undefined : place.next
    while (first !== undefined && !first.turn.isHeld) first = first.next
    this.firstHeld = first
  }

  /**
   * A write was sent back. The number of those under way starts at one and doubles with each round trip, because a thousand
   * writes of which each is sent back after the one before would otherwise be sent half a million times.
   */
  narrow(): void {
    this.#window = 1
  }

  hasRoomFor({ position }: Place): boolean {
    return this.#window === 0 || position - this.#writesLeft < this.#window
  }
}

/** Tells the places from `first` up to the next write of the write before them. */
function setEarlierWrite(first: Place | undefined, write: Place | undefined): void {
  for (let place = first; place !== undefined; place = place.next) {
    place.earlierWrite = write
    if (place.turn.access === 'write') return
  }
}
