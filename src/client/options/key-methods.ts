/** Lists the methods of `Cache` that take one key, by the table of operations (wire/operation-specs.ts). */

import { type OperationSpec, specOf } from '../../wire/operation-specs.ts'
import { Opcode } from '../../wire/operations.ts'
import { type Method, OPTIONS_BY_METHOD } from './methods.ts'

/** The methods that are not named after the operation that they send. */
const OPCODE_BY_ALIAS = {
  getOrSet: Opcode.fetch,
  update: Opcode.fill,
  decrement: Opcode.increment,
  tryLock: Opcode.lock,
  withLock: Opcode.lock,
}
const OPCODE_BY_NAME: Readonly<Record<string, number>> = { ...Opcode, ...OPCODE_BY_ALIAS }

/** Returns the methods whose operation names one key and has the wanted properties. */
export function keyMethods(isWanted: (spec: OperationSpec) => boolean = () => true): Method[] {
  // The cast is safe, because the table has a row for each method.
  return (Object.keys(OPTIONS_BY_METHOD) as Method[]).filter((method) => {
    const spec = specOf(OPCODE_BY_NAME[method] ?? Opcode.none)
    return spec.subject === 'key' && isWanted(spec)
  })
}
