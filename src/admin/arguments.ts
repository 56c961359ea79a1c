/**
 * Checks the argument types of admin calls before anything is sent. A node could not detect a wrong type, because
 * protobuf encoding coerces every value. For example, a promise would arrive as the name "[object Promise]", or as
 * `force: true`.
 */

import { invalidArgument } from '../kernel/errors.ts'
import { checkFlag, checkType, isOptionsObject, refuseUnknown, shown } from '../kernel/option-checks.ts'

const FLAGS = ['wait', 'undo', 'force', 'dryRun', 'includeDrained', 'resume', 'skipDamaged']
/** The names of the options and request fields that must be strings. */
const TEXTS = ['name', 'nodeId', 'region', 'group', 'prefix', 'schedule', 'timeZone']

/** Refuses unknown options, and options of the wrong type. */
export function checkOptions(options: unknown, known: readonly string[], what: string): void {
  checkOptionTypes(options, what)
  refuseUnknown(options, known, what)
}

/** Refuses options of the wrong type. */
export function checkOptionTypes(options: unknown, what: string): void {
  if (!isOptionsObject(options)) throw invalidArgument(`the options of ${what} must be an object`)
  const { signal, onProgress, to, metric } = options
  if (signal !== undefined && signal !== null && typeof Object(signal).aborted !== 'boolean')
    throw invalidArgument('signal must be an AbortSignal')
  if (onProgress !== undefined && onProgress !== null) checkType(onProgress, 'onProgress', 'function')
  if (to !== undefined) checkType(to, 'to', 'string')
  if (metric !== undefined) checkType(metric, 'metric', 'string')
  for (const name of FLAGS) checkFlag(options[name], name)
  checkTexts(options)
}

/** Throws if a string field holds a value that is clearly a mistake, such as a function, a Date or a plain object. */
export function checkTexts(fields: object): void {
  for (const name of TEXTS) {
    const value: unknown = Reflect.get(fields, name)
    const isWrong =
      value === true ||
      typeof value === 'function' ||
      typeof value === 'symbol' ||
      value instanceof Date ||
      (typeof value === 'object' && String(value).startsWith('[object '))
    if (isWrong) throw invalidArgument(`${name} is ${shown(value)}; give a string`)
  }
}
