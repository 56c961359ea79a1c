import { describe, expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { type NodeModule, NodeModules } from '../../../src/node/node-module.ts'
import { FamilyBuilder } from '../../../src/observability/metric-families.ts'
import { RebalanceCluster } from '../../support/clusters/rebalance-cluster.ts'

const { topology } = new RebalanceCluster({ nodes: 1, partitions: 1 })
const failure = new Error('out of order')
const fail = (): never => {
  throw failure
}

/**
 * Creates the modules a, b and c, which record the calls of their hooks. The parameter `b` overrides hooks of module b.
 */
function threeModules(b: (calls: string[]) => NodeModule = () => ({})) {
  const calls: string[] = []
  const warnings: unknown[] = []
  const recording = (name: string): NodeModule => ({
    start: () => void calls.push(`start ${name}`),
    onTopology: () => void calls.push(`topology ${name}`),
    metrics: () => void calls.push(`metrics ${name}`),
    drain: () => void calls.push(`drain ${name}`),
    close: () => void calls.push(`close ${name}`),
  })
  const modules = new NodeModules({ ...silentLog, warn: (_, details) => void warnings.push(details) })
  modules.add(recording('a'), { ...recording('b'), ...b(calls) }, recording('c'))
  return { modules, warnings, taken: () => calls.splice(0).join(', ') }
}

describe('the modules of a node', () => {
  it('start in list order and close in reverse order, synchronously if no hook returns a promise', () => {
    const { modules, taken } = threeModules()
    void modules.start()
    expect(taken()).toBe('start a, start b, start c')
    void modules.close()
    expect(taken()).toBe('drain c, drain b, drain a, close c, close b, close a')
  })

  it('wait for a module that starts or closes asynchronously', async () => {
    const { modules, taken } = threeModules((calls) => {
      const later = (call: string) => async () => {
        await new Promise(setImmediate)
        calls.push(call)
      }
      return { start: later('start b'), close: later('close b') }
    })
    await modules.start()
    expect(taken()).toBe('start a, start b, start c')
    await modules.close()
    expect(taken()).toBe('drain c, drain b, drain a, close c, close b, close a')
  })

  it('start, drain and close once, however often they are asked to', async () => {
    const { modules, taken } = threeModules()
    await Promise.all([modules.start(), modules.start()])
    modules.drain()
    modules.drain()
    await Promise.all([modules.close(), modules.close()])
    expect(taken()).toBe('start a, start b, start c, drain c, drain b, drain a, close c, close b, close a')
  })

  it('receive topologies and report metrics only between start and close', async () => {
    const { modules, taken } = threeModules()
    const notified = (): string => {
      taken()
      modules.onTopology(topology, 0)
      modules.metrics(new FamilyBuilder())
      return taken()
    }
    expect(notified()).toBe('')
    await modules.start()
    expect(notified()).toBe('topology a, topology b, topology c, metrics a, metrics b, metrics c')
    await modules.close()
    expect(notified()).toBe('')
  })

  describe.each([
    ['throws', fail],
    ['rejects', async () => fail()],
  ])('when a hook %s', (_, hook) => {
    it('a failed start closes the earlier modules and starts no later one', async () => {
      const { modules, taken } = threeModules(() => ({ start: hook }))
      await expect(modules.start()).rejects.toBe(failure)
      expect(taken()).toBe('start a, drain a, close a')
    })

    it('a failed drain or close is logged, and the other modules are still drained and closed', async () => {
      const { modules, warnings, taken } = threeModules(() => ({ drain: fail, close: hook }))
      await modules.start()
      await modules.close()
      expect(taken()).toBe('start a, start b, start c, drain c, drain a, close c, close a')
      const warning = { reason: expect.stringContaining('out of order') }
      expect(warnings).toEqual([warning, warning])
    })
  })
})
