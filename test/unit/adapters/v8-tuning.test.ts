import { execFileSync, spawnSync } from 'node:child_process'
import { expect, it } from 'vitest'

const FOLDER = new URL('../../../src/adapters', import.meta.url).href

it('this Node.js release accepts every V8 flag that `optimizeSooner` sets, without printing a warning', () => {
  const program = `
    import { cachedDataVersionTag } from 'node:v8'
    import { optimizeSooner } from '${FOLDER}/process/v8-tuning.ts'
    const before = cachedDataVersionTag()
    optimizeSooner()
    // The tag is derived from V8's flags.
    console.log(String(cachedDataVersionTag() !== before))`
  const args = ['--no-warnings', '--input-type=module', '--eval', program]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect([stdout.trim(), stderr]).toEqual([String(/^v26\./.test(process.version)), ''])
})

it("a topology change, a backup, or an occasional large invalidation beside calls, makes a node temporarily restore V8's default optimization thresholds", () => {
  const program = `
    import { mock } from 'node:test'
    import { cachedDataVersionTag } from 'node:v8'
    import { optimizeSooner } from '${FOLDER}/process/v8-tuning.ts'
    import { compilerModule } from '${FOLDER}/../node/process/compiler-module.ts'
    import { makeTopology, withPartition } from '${new URL('../../support/clusters/topologies.ts', import.meta.url)}'
    const work = { isShared: false }
    const { onTopology, drain } = compilerModule({ ports: { work } })
    let nowMs = 0
    const slice = (kind, isShared) => () => Object.assign(work, { isShared }).onSlice(kind, (nowMs += 1000))
    const topology = makeTopology({ nodes: 3 })
    const unlisted = () => onTopology(topology, -1)
    const moving = () => onTopology(withPartition(topology, 0, { inSync: [0, 1] }), 2)
    const balanced = () => onTopology(topology, 2)
    mock.timers.enable({ apis: ['setTimeout'] })
    const wait = () => mock.timers.tick(2000)
    const standard = cachedDataVersionTag()
    const isLoweredAfter = (...steps) => {
      for (const step of steps) step()
      return cachedDataVersionTag() !== standard
    }
    console.log(JSON.stringify([
      isLoweredAfter(drain, wait, wait),
      isLoweredAfter(optimizeSooner, unlisted, moving, moving, balanced),
      isLoweredAfter(moving, wait, balanced, wait),
      isLoweredAfter(wait),
      isLoweredAfter(slice('expiry', true), slice('backup', false)),
      isLoweredAfter(slice('backup', true)),
      isLoweredAfter(wait, wait),
      isLoweredAfter(slice('invalidation', true)),
      isLoweredAfter(...Array(40).fill([slice('invalidation', true), wait]).flat()),
      isLoweredAfter(drain),
    ]))`
  const args = ['--no-warnings', '--input-type=module', '--eval', program]
  const lowered = JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' }))
  const isTuned = /^v26\./.test(process.version)
  expect(lowered).toEqual([false, isTuned, false, isTuned, isTuned, false, isTuned, false, isTuned, false])
})

it("V8's optimizer pauses whenever a node begins to stop, and resumes shortly after the last such event", () => {
  const program = `
    import { mock } from 'node:test'
    import { setFlagsFromString } from 'node:v8'
    import { optimizeSooner } from '${FOLDER}/process/v8-tuning.ts'
    import { compilerModule } from '${FOLDER}/../node/process/compiler-module.ts'
    mock.timers.enable({ apis: ['setTimeout'] })
    const onlyDuring = (n) => n + 1
    const alsoAfter = (n) => n + 2
    const numbers = new Array(500_000).fill(1)
    optimizeSooner()
    setFlagsFromString('--trace-opt')
    for (let stops = 0; stops < 2; stops++) {
      compilerModule({ ports: { work: {} } }).onNodeStopping()
      mock.timers.tick(500)
    }
    numbers.map(onlyDuring).map(alsoAfter)
    mock.timers.tick(1000)
    numbers.map(alsoAfter)`
  const args = ['--no-warnings', '--no-concurrent-recompilation', '--input-type=module', '--eval', program]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect(stderr).toBe('')
  expect(/completed.*onlyDuring/.test(stdout)).toBe(!/^v26\./.test(process.version))
  expect(stdout).toMatch(/completed.*alsoAfter.*TURBOFAN/)
})

it('V8 keeps its optimized code when a node first frees a buffer', () => {
  const program = `
    import { sizeHeapForNode } from '${FOLDER}/process/v8-tuning.ts'
    import { freeBuffer } from '${FOLDER}/../kernel/memory/free-buffer.ts'
    sizeHeapForNode()
    const first = (bytes) => bytes[0];
    %PrepareFunctionForOptimization(first);
    first(new Uint8Array(1));
    %OptimizeFunctionOnNextCall(first);
    first(new Uint8Array(1))
    freeBuffer(new ArrayBuffer(1))
    first(new Uint8Array(1))
    console.log(String(%ActiveTierIsTurbofan(first)))`
  const args = ['--no-warnings', '--allow-natives-syntax', '--input-type=module', '--eval', program]
  expect(execFileSync(process.execPath, args, { encoding: 'utf8' }).trim()).toBe('true')
})
