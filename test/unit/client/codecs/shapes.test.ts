import * as fc from 'fast-check'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { type Shape, Shapes } from '../../../../src/client/codecs/shapes.ts'
import { sized } from '../../../support/runner/test-size.ts'

function add(shapes: Shapes, parent: Shape, key: string): Shape | undefined {
  const bytes = Buffer.from(key)
  return shapes.add(parent, key, bytes, 0, bytes.length)
}

/**
 * Returns the shape (cached list of property names) for `keys`, with a generated builder function. `shapes` generates
 * builders only for frequently used shapes, so this helper first builds many objects.
 */
function shapeWithBuilder(shapes: Shapes, keys: readonly string[], from: Shape = shapes.empty): Shape {
  const shape = keys.reduce((parent, key) => add(shapes, parent, key) as Shape, from)
  for (let i = 0; i < 300; i++) shapes.build(shape, keys)
  return shape
}

afterEach(() => vi.unstubAllGlobals())

describe('the cache of object shapes (lists of property names)', () => {
  it('generates a builder function that creates the correct object for any property names', async () => {
    const hostile = fc.constantFrom(
      ...['"', '\\', '":v[0]};throw 1;({"', '\u2028', '\n', '*/', '`', '\\u005f_proto__', '__proto__ '],
      ...['constructor', 'toString', 'get a', 'v', '', '0', '10', '-1', '4294967295'],
    )
    await fc.assert(
      fc.property(fc.array(fc.oneof(hostile, fc.string({ unit: 'binary' }))), (keys) => {
        const shapes = new Shapes()
        const shape = shapeWithBuilder(shapes, keys)
        expect(shape.builder).toBeDefined()
        const values = keys.map((_, at) => ({ at }))
        const built = shapes.build(shape, values)
        expect(Object.entries(built)).toEqual(
          Object.entries(Object.fromEntries(keys.map((key, at) => [key, { at }]))),
        )
        expect(Object.getPrototypeOf(built)).toBe(Object.prototype)
      }),
      { numRuns: sized(100, 1000) },
    )
  })

  it('does not cache `__proto__` or long property names', () => {
    const shapes = new Shapes()
    expect(add(shapes, shapes.empty, '__proto__')).toBeUndefined()
    expect(add(shapes, shapes.empty, 'x'.repeat(65))).toBeUndefined()
  })

  it('still builds objects if the runtime forbids code generation', () => {
    let attempts = 0
    vi.stubGlobal(
      'Function',
      class {
        constructor() {
          attempts++
          throw new EvalError('Code generation from strings disallowed for this context')
        }
      },
    )
    const shapes = new Shapes()
    const built = ['a', 'b'].map((key) => shapes.build(shapeWithBuilder(shapes, [key, 'z']), [1, 2]))
    vi.unstubAllGlobals()
    expect(built).toStrictEqual([
      { a: 1, z: 2 },
      { b: 1, z: 2 },
    ])
    expect(attempts).toBe(1)
  })

  it('has a limited size, and resets itself after 65,536 property names did not fit', () => {
    const shapes = new Shapes()
    const { empty } = shapes
    const all = [empty]
    for (let i = 0; i < 4096; i++) all.push(hotUpTo(i < 300, all[i >> 3] as Shape, `n${i}`))
    expect(all.filter((shape) => shape.builder !== undefined)).toHaveLength(256)
    const last = all[4096] as Shape
    for (let i = 1; i < 65_536; i++) add(shapes, last, 'more')
    expect(last.newestSuccessor).toBeUndefined()
    expect(shapes.empty === empty).toBe(true)
    add(shapes, last, 'more')
    expect(shapes.empty.newestSuccessor).toBeUndefined()

    function hotUpTo(isHot: boolean, parent: Shape, key: string): Shape {
      return isHot ? shapeWithBuilder(shapes, [key], parent) : (add(shapes, parent, key) as Shape)
    }
  })

  it('caches a frequent property name even if other names filled the cache first', () => {
    const shapes = new Shapes()
    for (let i = 0; i < 100; i++) add(shapes, shapes.empty, `user ${i}`)
    for (let i = 0; i < 256; i++) add(shapes, shapes.empty, 'id')
    const known: string[] = []
    for (let at = shapes.empty.newestSuccessor; at !== undefined; at = at.sibling) known.push(at.key)
    expect(known).toHaveLength(16)
    expect(known).toContain('id')
    expect(known).not.toContain('user 0')
  })
})
