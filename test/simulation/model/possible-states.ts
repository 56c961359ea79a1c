/**
 * Checks the results of a burst against the model. The calls of a burst take effect in their order, with the two
 * exceptions that the documentation allows:
 *
 * - The call of another client takes effect once, at any point.
 * - An invalidation may reach a key before earlier calls do, unless one of them is an `update`. It also removes what
 *   those calls write.
 *
 * So the model can be in several states. Each call keeps the states that explain its result, and a burst is wrong if none
 * is left.
 */

import { isDeepStrictEqual } from 'node:util'
import { type Call, callModel, keysOf, type Method, partsOf } from './calls.ts'
import { INVALIDATIONS } from './program.ts'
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
}

/** Reads do not wait for each other, so the state that one has seen does not bind the next. */
const READS: readonly Method[] = ['get', 'getEntry', 'has', 'ttl', 'mget']

export class PossibleStates {
  #models: readonly ReferenceModel[]

  constructor(model: ReferenceModel) {
    this.#models = [model]
  }

  check(nowMs: number, ended: readonly EndedCall[], rival: EndedCall | undefined): Mismatch | undefined {
    for (const model of this.#models) model.nowMs = nowMs
    const steps = ended.flatMap(stepsOf)
    const invalidation = steps.find(({ call }) => INVALIDATIONS.includes(call.method))?.call
    const lastUpdate = steps.findLastIndex(({ call }) => call.method === 'update')
    const isAlone = steps.length === 1 && rival === undefined
    let states: State[] = this.#models.map((model) => ({ model, rival }))
    for (const [i, { call, result }] of steps.entries()) {
      const overtaking = i > lastUpdate && call !== invalidation ? invalidation : undefined
      const allowed: unknown[] = []
      const explains = ({ model }: State): boolean => {
        allowed.push(callModel(model, call))
        // The count of `clear` is exact only if no write overlaps it.
        return (call.method === 'clear' && !isAlone) || isDeepStrictEqual(allowed.at(-1), result)
      }
      states = distinct(
        states.flatMap((state) => {
          const next = statesBefore(call, state, overtaking).filter(explains)
          return READS.includes(call.method) && next.length > 0 ? [state] : next
        }),
      )
      if (states.length === 0) return { call, result, allowed: distinct(allowed) }
    }
    const ends = states.flatMap((state) => (state.rival === undefined ? [state] : afterRival(state)))
    if (rival !== undefined && ends.length === 0)
      return { ...rival, allowed: distinct(states.map(({ model }) => callModel(model, rival.call))) }
    this.#models = distinct(ends).map(({ model }) => model)
    return undefined
  }
}

/** The operations of a batch are separate calls. */
function stepsOf(ended: EndedCall): EndedCall[] {
  const { call, result } = ended
  if (call.method !== 'batch') return [ended]
  return partsOf(call).map((part, i) => ({ call: part, result: (result as unknown[])[i] }))
}

/** Returns copies of the state in which the call may find the cache. */
function statesBefore(call: Call, state: State, invalidation: Call | undefined): State[] {
  const overtaken = (states: State[]): State[] => {
    if (invalidation === undefined) return states
    const all = [...states]
    for (const key of keysOf(call)) all.push(...all.map((one) => invalidated(one, key, invalidation)))
    return all
  }
  const withoutRival = overtaken([state])
  const all = [...withoutRival, ...overtaken(withoutRival.flatMap(afterRival))]
  return all.map(({ model, rival }) => ({ model: model.fork(), rival }))
}

function invalidated({ model, rival }: State, key: string, invalidation: Call): State {
  const [whole, partial] = [model.fork(), model.fork()]
  callModel(whole, invalidation)
  const entry = whole.entries.get(key)
  if (entry === undefined) partial.entries.delete(key)
  else partial.entries.set(key, entry)
  return { model: partial, rival }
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
