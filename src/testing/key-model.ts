/**
 * The sequential model of one key, against which a history is checked. The model defines the result that each operation
 * would have if operations ran one at a time.
 *
 * A state consists of the value and whatever is known about its version. After a write without an answer, the version
 * is unknown until a later answer reveals it. Versions only increase, even across deletes, and `floor` is the highest
 * version known to have been assigned.
 */

import type { HistoryOperation, HistoryValue } from './history.ts'

export interface KeyState {
  /** The value of the key, or null if there is no entry. */
  readonly value: HistoryValue
  /** The version of the entry, or undefined if the version is unknown or there is no entry. */
  readonly version: string | undefined
  readonly floor: string | undefined
  /** The owner of the lock that has this key as its name, or undefined if the lock is free. */
  readonly owner: string | undefined
  readonly token: number | string
}

export const EMPTY_KEY: KeyState = {
  value: null,
  version: undefined,
  floor: undefined,
  owner: undefined,
  token: 0,
}

/** Serializes a state, so that states can be compared as strings. */
export function stateText(state: KeyState): string {
  return `${JSON.stringify(state.value)} ${state.version} ${state.floor} ${state.owner} ${state.token}`
}

/**
 * Applies an operation to `state` and returns the new state. Returns undefined if the operation's recorded result is
 * impossible in `state`. An operation with unknown outcome is possible in every state, and has its normal effect.
 */
export function step(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  switch (operation.op) {
    case 'get':
      return observe(state, operation.output.value ?? null, operation.output.version)
    case 'set':
      return set(state, operation)
    case 'cas':
      return compareAndSet(state, operation)
    case 'delete':
      return remove(state, operation)
    case 'increment':
      return increment(state, operation)
    case 'lock':
    case 'unlock':
      return lock(state, operation)
  }
}

function set(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  const { when } = operation.input
  if (when === undefined) return write(state, operation)
  return conditional(state, operation, (when === 'absent') === (state.value === null))
}

function compareAndSet(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  const { input } = operation
  if (input.version === undefined)
    return conditional(state, operation, state.value === (input.expected ?? null))
  return conditional(state, operation, versionIs(state, input.version))
}

/**
 * Returns the state after a conditional write, or undefined if the state contradicts the write's answer.
 * @param holds whether the condition holds, or 'open' if that is undecided because the entry's version is unknown
 */
function conditional(
  state: KeyState,
  operation: HistoryOperation,
  holds: boolean | 'open',
): KeyState | undefined {
  const applied = operation.outcome === 'unknown' ? holds !== false : operation.output.applied !== false
  if (applied) return holds === false ? undefined : write(state, operation)
  if (operation.outcome === 'unknown') return state
  if (holds === true) return undefined
  const { found, foundVersion } = operation.output
  return found === undefined ? state : observe(state, found, foundVersion)
}

function remove(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  const { version } = operation.input
  const holds = version === undefined ? state.value !== null : versionIs(state, version)
  const gone: KeyState = { ...state, value: null, version: undefined }
  if (operation.outcome === 'unknown') return holds === false ? state : gone
  const { existed, value } = operation.output
  if (value !== undefined && value !== state.value) return undefined
  if (existed === true) return holds === false ? undefined : gone
  return holds === true ? undefined : state
}

function increment(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  const before = state.value ?? 0
  if (typeof before !== 'number') return operation.outcome === 'unknown' ? state : undefined
  const after = before + (operation.input.by ?? 1)
  if (operation.outcome === 'ok' && operation.output.value !== after) return undefined
  return { ...state, value: after, version: undefined }
}

function lock(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  const { owner } = operation.input
  const taking = operation.op === 'lock'
  const possible = taking ? state.owner === undefined : state.owner === owner
  const applied = operation.outcome === 'unknown' ? possible : operation.output.applied !== false
  if (applied !== possible) return undefined
  if (!applied) return state
  if (!taking) return { ...state, owner: undefined }
  const token = operation.output.token ?? state.token
  if (operation.output.token !== undefined && BigInt(token) <= BigInt(state.token)) return undefined
  return { ...state, owner, token }
}

function write(state: KeyState, operation: HistoryOperation): KeyState | undefined {
  const version = operation.outcome === 'ok' ? operation.output.version : undefined
  if (version !== undefined && !isAboveFloor(state.floor, version)) return undefined
  const { value } = operation.input
  return { ...state, value: value ?? null, version, floor: version ?? state.floor }
}

/**
 * Checks that a client could have read this value and version in `state`. If so, returns the state updated with the
 * observed version, and otherwise undefined.
 */
function observe(state: KeyState, value: HistoryValue, version: string | undefined): KeyState | undefined {
  if (state.value !== value) return undefined
  if (version === undefined || state.version === version) return state
  if (state.version !== undefined || !isAboveFloor(state.floor, version)) return undefined
  return { ...state, version, floor: version }
}

function versionIs(state: KeyState, version: string): boolean | 'open' {
  if (state.value === null) return false
  if (state.version !== undefined) return state.version === version
  // The entry's version is unknown but higher than `floor`, so only a `version` above `floor` can match.
  return isAboveFloor(state.floor, version) ? 'open' : false
}

/** Returns whether `version` is higher than `floor`, the highest version known so far. */
function isAboveFloor(floor: string | undefined, version: string): boolean {
  return floor === undefined || compareVersionTexts(floor, version) < 0
}

function compareVersionTexts(a: string, b: string): number {
  const [epochA, sequenceA] = a.split('.', 2)
  const [epochB, sequenceB] = b.split('.', 2)
  return Number(epochA) - Number(epochB) || Number(sequenceA) - Number(sequenceB)
}
