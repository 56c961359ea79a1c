/**
 * Draws the settings and the calls of a run from its seed. Each seed uses only some of the methods and keys, so that
 * rare combinations of calls occur often in some run.
 */

import { integerBetween, SeededRandom, shuffled, uniform } from '../../../src/kernel/random.ts'
import type { Call, Method } from './calls.ts'
import type { Change, Loader } from './reference-model.ts'
import { durationMs } from './ticks.ts'

export interface Setup {
  readonly nodes: 'embedded' | 1 | 3
  readonly latencyMaxMs: number
  /** The round trip of the client `a`, if that is further from the nodes than the client `b`. */
  readonly distanceMs: number | undefined
  readonly serializer: 'msgpack' | 'json' | 'custom'
  readonly isEncrypted: boolean
  readonly client: {
    readonly compression?: false
    readonly ttl?: number
    readonly keyPrefix?: string
    readonly nearCache?: (typeof NEAR_CACHES)[number]
  }
  readonly region: {
    readonly ttlMs?: number
    readonly coherent?: true
    readonly durability?: 'one' | 'all'
    readonly read?: 'linearizable'
  }
}

/** Calls that one client makes without awaiting them. The next burst begins when all of them have ended. */
export interface Burst {
  readonly tick: number
  readonly client: 'a' | 'b'
  readonly calls: readonly TimedCall[]
  /** A call that the other client makes meanwhile. */
  readonly rival?: TimedCall | undefined
}

export interface TimedCall extends Call {
  /** When the call is made, counted from the start of the burst. */
  readonly atMs: number
}

export interface Program {
  readonly setup: Setup
  readonly bursts: readonly Burst[]
}

/** The first three keys share a partition, so that they can be in an atomic group. */
const KEYS = ['{g}:a', '{g}:a:1', '{g}:b', 'x', 'y']
const TAGS = ['t', 'u', 'v']
const NEAR_CACHES = [true, { mode: 'update' }, { values: 'frozen' }] as const
const PATTERNS = ['*', '{g}:a*', '{g}:?', '?']

/** A value of this length is compressed, and a near cache gets no update of it. */
const LONG_LENGTH = 3000
/** A value of this length is transferred in pieces. */
export const LARGE_LENGTH = 70_000

export const INVALIDATIONS: readonly Method[] = ['invalidateTags', 'invalidate', 'clear']
/** Later calls do not wait for these calls, so each is the last of its burst. */
const LAST_IN_BURST: readonly Method[] = [...INVALIDATIONS, 'getOrSet', 'getOrSetMany', 'noteVersion']
/** Scans may miss earlier writes that have not ended, so each is alone in its burst. */
const SCANS: readonly Method[] = ['keys', 'scan']
const IN_ATOMIC: readonly Method[] = ['set', 'delete', 'getAndDelete', 'getAndTouch', 'count', 'increment']
const IN_BATCH: readonly Method[] = [...IN_ATOMIC, 'get', 'has', 'expire', 'touch']
const ALWAYS_USED: readonly Method[] = ['set', 'get', 'getEntry']
/**
 * Methods that get more weight in a run. Updates and invalidations have the most rules of order, loads have the most
 * options, and a fault of a restart may show only when one entry is restarted several times.
 */
const THEMES: readonly (readonly Method[])[] = [
  [],
  ['update', 'update', 'update', 'invalidateTags'],
  ['update', 'update', 'update', 'update', 'update', 'update', 'invalidateTags', 'invalidateTags', 'get'],
  ['getOrSet', 'getOrSet', 'getOrSet', 'getOrSet', 'getOrSetMany', 'has', 'invalidateTags', 'invalidateTags'],
  ['touch', 'touch', 'touch', 'touch', 'getAndTouch', 'getAndTouch', 'count', 'ttl'],
]
export const METHODS: readonly Method[] = [
  ...IN_BATCH,
  ...LAST_IN_BURST,
  ...SCANS,
  ...([
    'getEntry',
    'peek',
    'ttl',
    'decrement',
    'update',
    'mget',
    'mset',
    'mdelete',
    'batch',
    'atomic',
  ] as const),
]

const SKIP = named<Change>('skip', (_, context) => context.skip())

export function drawProgram(seed: number): Program {
  return new Draw(seed).program()
}

class Draw {
  readonly #random: SeededRandom
  readonly #keys: readonly string[]
  readonly #tags: readonly string[]
  readonly #methods: readonly Method[]
  /** How often a call has each of its options. */
  readonly #optionShare: number
  readonly #longTextLength: number
  #lastId = 0

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
    this.#keys = [...new Set([this.#pick(KEYS.slice(0, 3)), ...this.#some(KEYS, 0, 3)])]
    this.#tags = this.#some(TAGS, 1, 3)
    this.#methods = [...ALWAYS_USED, ...this.#pick(THEMES), ...this.#some(METHODS, 2, 14)]
    this.#optionShare = this.#pick([0.2, 0.4, 0.7])
    // An atomic group refuses large values.
    this.#longTextLength =
      !this.#methods.includes('atomic') && this.#chance(0.15) ? LARGE_LENGTH : LONG_LENGTH
  }

  program(): Program {
    const setup = this.#setup()
    const burstSizeMax = this.#pick([1, 3, 6, 6])
    const bursts: Burst[] = []
    let tick = 0
    for (let round = 0; round < 6; round++) {
      for (let left = this.#between(1, 5); left > 0; left--)
        bursts.push(this.#burst(setup, tick, burstSizeMax))
      if (round === 5 || this.#chance(0.5)) bursts.push(this.#audit(tick))
      tick += this.#pick([1, 1, 1, 2])
    }
    return { setup, bursts }
  }

  #setup(): Setup {
    const nodes = this.#pick(['embedded', 1, 1, 3, 3] as const)
    const nearCache =
      this.#methods.includes('peek') || this.#chance(0.35) ? this.#pick(NEAR_CACHES) : undefined
    return {
      nodes,
      latencyMaxMs: this.#pick([0, 0.2, 2]),
      distanceMs: this.#pick([undefined, undefined, 10]),
      serializer: this.#pick(['msgpack', 'msgpack', 'json', 'custom'] as const),
      // An atomic group cannot compare encrypted values.
      isEncrypted: !this.#methods.includes('atomic') && this.#chance(0.15),
      client: {
        ...(this.#longTextLength === LARGE_LENGTH && { compression: false }),
        ...this.#maybe({ ttl: this.#duration() }, 0.3),
        ...this.#maybe({ keyPrefix: 'app:' }, 0.2),
        ...(nearCache && { nearCache }),
      },
      region: {
        ...this.#maybe({ ttlMs: this.#duration() }, 0.4),
        ...this.#maybe({ coherent: true } as const, 0.3),
        ...this.#maybe({ durability: this.#pick(['one', 'all'] as const) }, 0.2),
        ...(nearCache ? {} : this.#maybe({ read: 'linearizable' } as const, 0.2)),
      },
    }
  }

  #burst(setup: Setup, tick: number, sizeMax: number): Burst {
    const client = this.#chance(0.15) ? 'b' : 'a'
    const first = this.#pick(this.#methods)
    const methods = [first]
    const size = SCANS.includes(first) ? 1 : this.#between(1, sizeMax)
    while (methods.length < size && !LAST_IN_BURST.includes(methods.at(-1) as Method))
      methods.push(this.#pick(this.#methods.filter((method) => !SCANS.includes(method))))
    let atMs = 0
    const calls = methods.map((method, i) => {
      if (i > 0) atMs += this.#pick([0, 0, 0, 0, 0.5, 3])
      return { ...this.#call(method), atMs }
    })
    // A near cache may lag behind the writes of another client, and a load is dropped if its key is written meanwhile.
    const mayRace =
      setup.nodes !== 'embedded' &&
      (setup.client.nearCache === undefined || setup.region.coherent) &&
      !methods.some((method) => SCANS.includes(method) || method.startsWith('getOrSet'))
    if (!mayRace || !this.#chance(0.4)) return { tick, client, calls }
    const rival = this.#call(this.#pick(['update', 'update', 'update', 'increment', 'set'] as const))
    const rivalAtMs = uniform(this.#random) * 5 * (setup.distanceMs ?? setup.latencyMaxMs)
    return { tick, client, calls, rival: { ...rival, atMs: Math.round(rivalAtMs * 10) / 10 } }
  }

  /** Reads all that can be known about every key. */
  #audit(tick: number): Burst {
    const read = (key: string): TimedCall => ({
      method: 'getEntry',
      args: [key, { allowStale: true }],
      atMs: 0,
    })
    return { tick, client: 'a', calls: this.#keys.map(read) }
  }

  #call(method: Method, key = this.#pick(this.#keys), isInGroup = false): Call {
    const args = this.#arguments(method, key, isInGroup)
    const last = args.at(-1)
    const hasNoOptions = last?.constructor === Object && Object.keys(last).length === 0
    return {
      method,
      args: hasNoOptions ? args.slice(0, -1) : args,
      ...(method === 'getOrSet' && this.#maybe({ meanwhile: this.#writeDuringLoad(key) }, 0.3)),
    }
  }

  /** Most of these writes do nothing if the key has no entry. */
  #writeDuringLoad(key: string): Call {
    const set: Call = { method: 'set', args: [key, [++this.#lastId]] }
    const check: Call = { method: 'check', args: [key, 'present'] }
    return this.#pick<Call>([
      ...(['set', 'update', 'delete'] as const).map((method) => this.#call(method, key)),
      { method: 'set', args: [...set.args, { when: 'present' }] },
      { method: 'update', args: [key, SKIP] },
      { method: 'count', args: [key, 1, { when: 'present' }] },
      { method: 'atomic', args: [check, set] },
    ])
  }

  #arguments(method: Method, key: string, isInGroup: boolean): unknown[] {
    const ttl = this.#maybe({ ttl: this.#ttl() })
    const tags = this.#maybe({ tags: this.#some(this.#tags, 1, 2).sort() })
    const stored = { ...ttl, ...tags, ...this.#maybe({ grace: this.#duration() }) }
    const read = this.#maybe(
      this.#chance(0.5) ? { allowStale: true } : { tags: this.#some(this.#tags, 1, 2) },
    )
    const counter = { ...ttl, ...this.#maybe({ initial: 10 }) }
    const version = this.#pick(['version', 'valueVersion'])
    switch (method) {
      case 'get':
        return [key, { ...read, ...this.#maybe({ fallback: 'fallback' }, 0.1) }]
      case 'getEntry':
      case 'has':
        return [key, read]
      case 'mget':
        return [this.#someKeys(), this.#maybe(read)]
      case 'set': {
        const when = this.#maybe({ when: this.#pick(['absent', 'present', version]) }, 0.3)
        return [key, this.#value(), isInGroup ? { ...ttl, ...tags } : { ...stored, ...when }]
      }
      case 'mset': {
        const keys = [...this.#someKeys(), ...this.#some(this.#keys, 0, 1)]
        return [keys.map((one) => [one, this.#value(), this.#maybe({ ttl: this.#ttl() })]), stored]
      }
      case 'update':
        return [key, this.#change(), this.#maybe(stored, 0.6)]
      case 'delete':
        return [
          key,
          isInGroup ? {} : { ...this.#maybe({ mode: 'stale' }), ...this.#maybe({ when: version }, 0.2) },
        ]
      case 'mdelete':
        return [this.#someKeys()]
      case 'expire':
        return [key, this.#ttl()]
      case 'getAndTouch':
        return [key, ttl]
      case 'increment':
      case 'decrement':
        return [key, this.#between(1, 5), counter]
      case 'count': {
        const rules = [{ when: 'present' }, { min: 2 }, { restartTtl: true }].map((rule) => this.#maybe(rule))
        return [key, this.#between(-5, 5), Object.assign(counter, ...rules)]
      }
      case 'check':
        return [key, this.#pick(['absent', 'present', 'present', version, { value: 'common' }])]
      case 'batch':
        return this.#times(1, 4, () => this.#call(this.#pick(IN_BATCH)))
      case 'atomic': {
        const keys = this.#keys.filter((one) => one.startsWith('{g}'))
        return [
          ...this.#times(0, 2, () => this.#call('check', this.#pick(keys))),
          ...this.#times(1, 3, () => this.#call(this.#pick(IN_ATOMIC), this.#pick(keys), true)),
        ]
      }
      case 'getOrSet':
      case 'getOrSetMany': {
        const options = {
          ...stored,
          ...this.#maybe({ negativeTtl: this.#duration() }),
          ...this.#maybe({ fresh: true }, 0.1),
          ...this.#maybe({ fallback: 'fallback' }, 0.1),
          // The model has no pause after a failed load, so the pause must end before the next burst.
          ...('grace' in stored && { graceBackoff: 1 }),
        }
        if (method === 'getOrSet') return [key, this.#loader(), options]
        return [this.#someKeys(), this.#loaderOfMany(), options]
      }
      case 'invalidateTags':
        return [
          this.#some(this.#tags, 1, 2),
          this.#maybe({ mode: 'stale', ...this.#maybe({ expireAfter: this.#duration() }) }),
        ]
      case 'invalidate':
        return this.#pick([
          ['tag', this.#pick(this.#tags)],
          ['pattern', this.#pick(PATTERNS)],
          ['cascade', key],
        ])
      case 'keys':
      case 'scan':
        return this.#some(PATTERNS, 0, 1)
      case 'clear':
        return []
      case 'peek':
      case 'ttl':
      case 'touch':
      case 'getAndDelete':
      case 'noteVersion':
        return [key]
    }
  }

  /** Most values are unique, so that a result shows which write it stems from. No number equals a counter. */
  #value(): unknown {
    const id = ++this.#lastId
    const text = `${id}`.padEnd(this.#pick([1, this.#longTextLength, this.#longTextLength]), ' and so on')
    return this.#pick([[id], [id], id * 100 + 0.5, text, 'common', null, { id, at: new Date(id) }])
  }

  #change(): Change {
    const id = ++this.#lastId
    const add: Change = (value) => {
      if (typeof value === 'number') return value + id
      if (!Array.isArray(value)) return [id]
      value.push(id)
      return value
    }
    if (this.#chance(0.75)) return named(`add ${id}`, add)
    return this.#pick([
      SKIP,
      named<Change>('delete', (_, context) => context.delete()),
      named<Change>(`add ${id} and throw`, (value, context) => fail(add(value, context))),
    ])
  }

  #loader(): Loader {
    const id = ++this.#lastId
    const own = { ttl: this.#duration(), tags: [this.#pick(this.#tags)] }
    return this.#pick([
      named<Loader>(`load ${id}`, () => [id]),
      named<Loader>(`load ${id} beside the previous value`, ({ previous }) => [
        id,
        previous?.value ?? 'none',
      ]),
      named<Loader>(`load ${id} with ${JSON.stringify(own)}`, ({ set }) => {
        set(own)
        return [id]
      }),
      named<Loader>('find nothing', () => undefined),
      named<Loader>('skip', ({ skip }) => skip()),
      named<Loader>('throw', fail),
    ])
  }

  #loaderOfMany(): (keys: readonly string[]) => unknown[] {
    const id = ++this.#lastId
    const missing = this.#pick(KEYS)
    const load = (keys: readonly string[]) => keys.map((key) => (key === missing ? undefined : [id, key]))
    return named(`load ${id} except for ${missing}`, load)
  }

  #ttl(): number {
    return this.#chance(0.15) ? Number.POSITIVE_INFINITY : this.#duration()
  }

  #duration(): number {
    return durationMs(this.#between(0, 3))
  }

  #someKeys(): string[] {
    return this.#some(this.#keys, 1, 3)
  }

  #maybe<T extends object>(options: T, share = this.#optionShare): Partial<T> {
    return this.#chance(share) ? options : {}
  }

  #times<T>(min: number, max: number, make: () => T): T[] {
    return Array.from({ length: this.#between(min, max) }, make)
  }

  #some<T>(choices: readonly T[], min: number, max: number): T[] {
    return shuffled([...choices], this.#random).slice(0, this.#between(min, max))
  }

  #pick<T>(choices: readonly T[]): T {
    return choices[this.#between(0, choices.length - 1)] as T
  }

  #chance(share: number): boolean {
    return uniform(this.#random) < share
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }
}

/** Gives a function the name under which a failed run prints it. */
function named<F extends object>(name: string, run: F): F {
  return Object.defineProperty(run, 'name', { value: `<${name}>` })
}

function fail(_: unknown): never {
  throw new Error('the function has failed')
}
