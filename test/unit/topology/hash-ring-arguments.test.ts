import { expect, it } from 'vitest'
import { ConsistentHashRing } from '../../../src/topology/placement/hash-ring.ts'
import { callMethod, methodsOf, wrongArguments } from '../../support/generators/wrong-arguments.ts'

/** The correct arguments of each method. */
const ROWS: Record<string, readonly unknown[]> = {
  addNode: ['c'],
  removeNode: ['a'],
  getNode: ['key'],
  getNodes: ['key', 2],
  owners: ['key', 2],
  place: [['key'], 2],
  walk: ['key'],
}

it.each(methodsOf(new ConsistentHashRing()))(
  'ConsistentHashRing.%s either refuses a malformed argument or interprets it as the caller intended',
  (method) => {
    expect(ROWS).toHaveProperty(method)
    const ring = new ConsistentHashRing(['a', 'b', 'd'])
    const attempt = (args: readonly unknown[]): unknown => {
      try {
        return callMethod(ring, method, args)
      } catch (error) {
        return error
      }
    }
    const code = method === 'addNode' || method === 'removeNode' ? 'CONFIGURATION' : 'INVALID_ARGUMENT'
    for (const { title, args, meanings } of wrongArguments(ROWS[method] ?? [])) {
      const outcome = attempt(args)
      if (outcome instanceof Error) expect(outcome, title).toMatchObject({ code })
      else expect(meanings.map(attempt), title).toContainEqual(outcome)
    }
  },
)
