/** Derives lists of wrong arguments from the arguments of a correct call. */

import { inspect } from 'node:util'

export interface Mistake {
  readonly title: string
  readonly args: readonly unknown[]
  /** The index of the wrong argument. */
  readonly position: number
  readonly wrong: unknown
  /** The valid argument lists that a caller who passed the wrong `args` may have intended. */
  readonly meanings: readonly (readonly unknown[])[]
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype
}

/** Returns the public methods of an object's class. */
export function methodsOf(instance: object): string[] {
  return Object.entries(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(instance)))
    .filter(([name, { value }]) => name !== 'constructor' && typeof value === 'function')
    .map(([name]) => name)
}

/** Calls a method with arguments that the compiler would refuse. */
export function callMethod(target: object, method: string, args: readonly unknown[]): unknown {
  return Reflect.apply(Reflect.get(target, method), target, args)
}

/**
 * Yields calls in which one argument is replaced by a wrong value, for every argument and every kind of wrong value.
 * The called method may treat a falsy wrong value as an omitted argument.
 */
export function* wrongArguments(args: readonly unknown[]): Generator<Mistake> {
  for (const [position, right] of args.entries())
    for (const [form, wrong] of wrongFormsOf(right))
      yield {
        title: `argument ${position + 1} is ${form}`,
        args: args.with(position, wrong),
        position,
        wrong,
        meanings: wrong ? [args] : [args, args.with(position, undefined)],
      }
}

/**
 * Yields argument lists in which one option has a wrong form, for every option and every wrong form. The option is
 * added to the last argument.
 */
export function* wrongOptions(args: readonly unknown[], options: object): Generator<Mistake> {
  for (const [option, right] of Object.entries(options)) {
    const argsWith = (value: unknown): unknown[] => args.with(-1, { ...Object(args.at(-1)), [option]: value })
    const [given, omitted] = [argsWith(right), argsWith(undefined)]
    for (const [form, wrong] of wrongFormsOf(right))
      if (wrong !== undefined)
        yield {
          title: `${option} is ${form}`,
          args: argsWith(wrong),
          position: args.length - 1,
          wrong,
          meanings: wrong ? [given] : [given, omitted],
        }
  }
}

function* wrongFormsOf(right: unknown): Generator<[string, unknown]> {
  yield ['a promise', Promise.resolve(right)]
  yield ['in an array', [right]]
  yield ['in a set', new Set([right])]
  if (typeof right !== 'function') yield ['a function', () => right]
  if (!isRecord(right)) yield ['in an object', { key: right }]
  if (typeof right === 'string') yield ['a buffer', Buffer.from(right)]
  if (typeof right === 'number' || typeof right === 'boolean') yield ['a string', String(right)]
  for (const other of [undefined, null, Number.NaN, 7n, Symbol('wrong'), new Date(0)])
    yield [inspect(other), other]
  if (typeof right !== 'boolean') yield ['true', true]
  if (typeof right !== 'number') yield ['a number', -7]
  if (Array.isArray(right)) yield* formsOfList(right)
}

function* formsOfList(list: readonly unknown[]): Generator<[string, unknown]> {
  yield ['its first member', list[0]]
  yield ['flat', list.flat()]
  yield ['a set', new Set(list)]
  yield ['an iterator', list.values()]
  yield ['a list of promises', list.map(async (member) => member)]
  yield ['a list of objects', list.map((member) => ({ key: [member].flat()[0], value: 1 }))]
  yield ['a list that ends with null', [...list, null]]
  yield [
    'an asynchronous iterator',
    (async function* () {
      yield* list
    })(),
  ]
  yield ['an iterator that throws', { [Symbol.iterator]: () => ({ next: () => JSON.parse('') }) }]
}
