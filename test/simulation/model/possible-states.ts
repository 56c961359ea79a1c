/**
 * Checks the results of a burst against the model. The calls of a burst take effect in their order, with the two
 * exceptions that the documentation allows:
 *
 * - The call of another client takes effect once, at any point.
 * - An invalidation may reach a key before earlier calls do, but not before an `update` of that key. It also
 *   removes what those calls write, but not what the other client has written since.
 *
 * So the model can be in several states. Each call keeps the states that explain its result, and a burst is wrong if none
 * is left.
 */

import { isDeepStrictEqual } from 'node:util'
import { type Call, callModel, keysOf, type Method, partsOf } from './calls.ts'
import { INVALIDATIONS, LARGE_LENGTH } from './program.ts'
import type { ReferenceModel } from './reference-model.ts'

export interface EndedCall {
  readonly call: Call
  readonly result: unknown
}

/** A call whose result no state explains, with the results that the model allows. */
export interface Mismatch extends EndedCall {
  readonly allowed: readonly unknown[]
}

interface State {
  readonly model: ReferenceModel
  /** The call of the other client, until it has taken effect. */
  readonly rival: EndedCall | undefined
  /** The value that the other client stored after the burst's invalidation had reached its key. */
  readonly spared?: { readonly key: string; readonly value: unknown }
}

/** An invalidation that has reached one key early. */
interface Overtaking {
  readonly key: string
  readonly invalidation: Call
}

/** Reads do not wait for each other, so the state that one has seen does not bind the next. */
const READS: readonly Method[] = ['get', 'getEntry', 'has', 'ttl', 'mget', 'peek']

export class PossibleStates {
  #models: readonly ReferenceModel[]

  constructor(model: ReferenceModel) {
    this.#models = [model]
  }

  check(nowMs: number, ended: readonly EndedCall[], rival: EndedCall | undefined): Mismatch | undefined {
    for (const model of this.#models) model.nowMs = nowMs
    const steps = ended.flatMap(stepsOf)
    const calls = steps.map(({ call }) => call)
    const isAlone = steps.length === 1 && rival === undefined
    let states: State[] = this.#models.map((model) => ({ model, rival }))
    for (const [i, { call, result }] of steps.entries()) {
      const possible = overtakings(calls, i)
      const allowed: unknown[] = []
      const explains = ({ model }: State): boolean => {
        allowed.push(callModel(model, call))
        return isAllowed(call, result, allowed.at(-1), isAlone)
      }
      states = distinct(
        states.flatMap((state) => {
          const next = statesBefore(state, possible).flatMap((before) => {
            const after = { ...before, model: before.model.fork() }
            if (!explains(after)) return []
            return INVALIDATIONS.includes(call.method) ? [withSparedEntry(after, before)] : [after]
          })
          return READS.includes(call.method) && next.length > 0 ? [state] : next
        }),
      )
      if (states.length === 0) return { call, result, allowed: distinct(allowed) }
    }
    const ends = states.flatMap((state) => (state.rival === undefined ? [state] : afterRival(state)))
    if (rival !== undefined && ends.length === 0)
      return { ...rival, allowed: distinct(states.map(({ model }) => callModel(model, rival.call))) }
    this.#models = distinct(ends.map(({ model }) => model))
    return undefined
  }
}

/** @param isAlone whether no other call overlaps the call */
function isAllowed({ method }: Call, result: unknown, expected: unknown, isAlone: boolean): boolean {
  if (isDeepStrictEqual(result, expected)) return true
  if (method === 'peek') return result === undefined
  if (isAlone) return false
  if (method === 'clear') return typeof result === 'number'
  // A conditional set that fails on a large value reads the current entry afterwards.
  const [told, found] = [result, expected] as { ok?: boolean; current?: { value: unknown } }[]
  return method === 'set' && told?.ok === false && String(found?.current?.value).length === LARGE_LENGTH
}

/** The operations of a batch are separate calls. */
function stepsOf(ended: EndedCall): EndedCall[] {
  const { call, result } = ended
  if (call.method !== 'batch') return [ended]
  return partsOf(call).map((part, i) => ({ call: part, result: (result as unknown[])[i] }))
}

/** Returns the ways in which the invalidation that ends a burst may take effect before the step with this index. */
function overtakings(calls: readonly Call[], index: number): Overtaking[] {
  const invalidation = calls.at(-1) as Call
  if (!INVALIDATIONS.includes(invalidation.method)) return []
  const overtakable = calls.slice(0, -1).filter(({ method }) => method !== 'update')
  const keys = (index === calls.length - 1 ? overtakable : [calls[index] as Call]).flatMap(keysOf)
  const awaited = calls.slice(index).flatMap((call) => (call.method === 'update' ? keysOf(call) : []))
  // An invalidation that leaves stale entries may remove the entry of an overtaken write altogether.
  const isStale = invalidation.method === 'invalidateTags' && invalidation.args.length > 1
  const forms = isStale
    ? [invalidation, { ...invalidation, args: invalidation.args.slice(0, 1) }]
    : [invalidation]
  return [...new Set(keys)]
    .filter((key) => !awaited.includes(key))
    .flatMap((key) => forms.map((form) => ({ key, invalidation: form })))
}

/** Returns the states in which the next call may find the cache. */
function statesBefore(state: State, possible: readonly Overtaking[]): State[] {
  const overtaken = (states: State[]): State[] =>
    possible.reduce(
      (all, overtaking) => distinct(all.concat(all.map((one) => invalidated(one, overtaking)))),
      states,
    )
  const withoutRival = overtaken([state])
  const sparing = possible
    .filter(({ key }) => key === state.rival?.call.args[0])
    .flatMap(({ key, invalidation }) =>
      afterRival(invalidated(state, { key, invalidation })).map((after) => ({
        ...after,
        spared: { key, value: after.model.entries.get(key)?.value },
      })),
    )
  return [...withoutRival, ...overtaken([...withoutRival.flatMap(afterRival), ...sparing])]
}

/** Undoes the invalidation of an entry that still has the spared value. */
function withSparedEntry(after: State, { model, spared }: State): State {
  const entry = spared && model.entries.get(spared.key)
  if (spared && entry && entry.value === spared.value) after.model.entries.set(spared.key, entry)
  return after
}

function invalidated(state: State, { key, invalidation }: Overtaking): State {
  const [whole, partial] = [state.model.fork(), state.model.fork()]
  callModel(whole, invalidation)
  const entry = whole.entries.get(key)
  if (entry === undefined) partial.entries.delete(key)
  else partial.entries.set(key, entry)
  return { ...state, model: partial }
}

/** Returns the state after the call of the other client, or nothing if that call cannot take effect now. */
function afterRival({ model, rival }: State): State[] {
  if (rival === undefined) return []
  const copy = model.fork()
  return isDeepStrictEqual(callModel(copy, rival.call), rival.result)
    ? [{ model: copy, rival: undefined }]
    : []
}

function distinct<T>(items: readonly T[]): T[] {
  return items.filter((item, i) => items.findIndex((other) => isDeepStrictEqual(item, other)) === i)
}
