/** Makes a call, which is plain data, on a real client or on the model, and gives both results the same form. */

import { inspect } from 'node:util'
import type { Cache } from '../../../src/client/cache.ts'
import type { SetResult } from '../../../src/client/calls/shown-entry.ts'
import type { AtomicResult } from '../../../src/client/operations/atomic.ts'
import type { BatchResult } from '../../../src/client/operations/batch.ts'
import type { Count } from '../../../src/client/operations/counters.ts'
import type { Entry } from '../../../src/client/operations/entry.ts'
import type { Scan } from '../../../src/client/searches/scan.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { type Loader, type Options, type ReferenceModel, Refusal } from './reference-model.ts'
import { roundToTick } from './ticks.ts'

export type Method = Exclude<keyof ReferenceModel, 'nowMs' | 'fork' | 'entries'> | 'batch'

export interface Call {
  readonly method: Method
  /** The arguments of `batch` and `atomic` are the calls that they collect. */
  readonly args: readonly unknown[]
  /** A write of the key of a `getOrSet`, which is made while the loader runs. */
  readonly meanwhile?: Call
}

/** The entries that `noteVersion` has read, by key. */
export type NotedEntries = Map<string, Entry<unknown>>

const NO_VERSION = { partitionEpoch: 0, sequence: 0 }

export const partsOf = (call: Call): readonly Call[] => call.args as readonly Call[]

/** Returns the keys of a call that names its keys. */
export function keysOf(call: Call): string[] {
  if (call.method === 'batch' || call.method === 'atomic') return [...new Set(partsOf(call).flatMap(keysOf))]
  const named = [call.args[0]].flat() as (string | [string])[]
  return [...new Set(named.map((key) => (Array.isArray(key) ? key[0] : key)))]
}

export function callText(call: Call): string {
  const { method, args, meanwhile } = call
  if (meanwhile !== undefined) return `${callText({ method, args })} during ${callText(meanwhile)}`
  if (method === 'batch' || method === 'atomic')
    return [`${method}()`, ...partsOf(call).map(callText), 'execute()'].join('.')
  return `${method}(${args.map((arg) => (typeof arg === 'function' ? arg.name : valueText(arg))).join(', ')})`
}

export function valueText(value: unknown): string {
  return inspect(value, {
    depth: 6,
    breakLength: Number.POSITIVE_INFINITY,
    compact: true,
    maxStringLength: 24,
  })
}

/** Returns the result of the call in the model, or its error as a result. */
export function callModel(model: ReferenceModel, call: Call): unknown {
  const { meanwhile } = call
  try {
    if (meanwhile !== undefined) {
      const [key, load, options] = call.args as [string, Loader, Options?]
      return model.getOrSet(key, load, options, () => callModel(model, meanwhile))
    }
    if (call.method !== 'atomic') return invoke(model, call)
    const steps = (isCheck: boolean) =>
      partsOf(call)
        .filter(({ method }) => (method === 'check') === isCheck)
        .map((part) => () => invoke(model, part))
    return model.atomic(steps(true), steps(false))
  } catch (error) {
    return errorResult(error)
  }
}

/** Starts the call at once. Resolves to its result in the form of the model, and never rejects. */
export function callClient(cache: Cache, call: Call, noted: NotedEntries): Promise<unknown> {
  return start(cache, call, noted).then((result) => plainResult(call, result), errorResult)
}

async function start(cache: Cache, call: Call, noted: NotedEntries): Promise<unknown> {
  const { meanwhile } = call
  if (meanwhile !== undefined) {
    const load = call.args[1] as Loader
    const slowLoad: Loader = (context) => callClient(cache, meanwhile, noted).then(() => load(context))
    return invoke(cache, { ...call, args: call.args.with(1, slowLoad) })
  }
  switch (call.method) {
    case 'batch':
    case 'atomic': {
      const builder = cache[call.method]()
      for (const part of partsOf(call)) invoke(builder, withVersions(part, noted))
      return builder.execute()
    }
    case 'scan': {
      const keys: string[] = []
      for await (const key of invoke(cache, call) as Scan) keys.push(key)
      return keys
    }
    case 'noteVersion': {
      const key = call.args[0] as string
      const entry = await cache.getEntry(key)
      if (entry !== undefined) noted.set(key, entry)
      return entry
    }
    default:
      return invoke(cache, withVersions(call, noted))
  }
}

function invoke(target: object, { method, args }: Call): unknown {
  return Reflect.apply(Reflect.get(target, method), target, args)
}

/** Replaces a condition that names a noted version with that version. */
function withVersions({ method, args }: Call, noted: NotedEntries): Call {
  const condition = (when: unknown): unknown =>
    when === 'version' || when === 'valueVersion'
      ? { [when]: noted.get(args[0] as string)?.[when] ?? NO_VERSION }
      : when
  const resolve = (arg: unknown): unknown =>
    arg instanceof Object && 'when' in arg ? { ...arg, when: condition(arg.when) } : condition(arg)
  return { method, args: args.map(resolve) }
}

function errorResult(error: unknown): unknown {
  return { rejected: error instanceof CacheError || error instanceof Refusal ? error.code : String(error) }
}

function plainResult(call: Call, result: unknown): unknown {
  if (result === undefined) return undefined
  switch (call.method) {
    case 'batch':
      return (result as BatchResult<unknown>[]).map((one, i) =>
        one.ok ? plainResult(partsOf(call)[i] as Call, one.value) : errorResult(one.error),
      )
    case 'atomic': {
      const group = result as AtomicResult<unknown>
      if (!group.ok) return group
      const writes = partsOf(call).filter(({ method }) => method !== 'check')
      return { ok: true, results: group.results.map((one, i) => plainResult(writes[i] as Call, one)) }
    }
    case 'set': {
      if ('sequence' in (result as object)) return 'stored'
      const set = result as SetResult<unknown>
      return set.ok ? { ok: true } : { ok: false, current: set.current && plainEntry(set.current) }
    }
    case 'mset':
      return [...(result as Map<string, unknown>).keys()].sort()
    case 'getEntry':
    case 'noteVersion':
      return plainEntry(result as Entry<unknown>)
    case 'ttl':
      return roundToTick(result as number)
    case 'count': {
      const { value, ttlRemaining, created } = result as Count
      return { value, ttl: roundToTick(ttlRemaining), created }
    }
    case 'keys':
    case 'scan':
      return (result as string[]).toSorted()
    default:
      return takeValue(result)
  }
}

function plainEntry({ value, tags, ttlRemaining, stale }: Entry<unknown>): unknown {
  return { value: takeValue(value), tags: tags.toSorted(), ttl: roundToTick(ttlRemaining), stale }
}

/** Returns a copy, and changes the original as any caller may. No other call must see that change. */
function takeValue(value: unknown): unknown {
  const copy = structuredClone(value)
  if (Array.isArray(value) && !Object.isFrozen(value)) value.push('changed by its reader')
  return copy
}
