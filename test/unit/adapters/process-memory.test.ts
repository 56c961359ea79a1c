/** Each case runs in a process of its own, because it measures or changes the whole process. */

import { execFileSync } from 'node:child_process'
import { describe, expect, it } from 'vitest'

const FOLDER = new URL('../../../src/adapters', import.meta.url).href

/**
 * Runs `body` as an async function in a child process that is set up like a node with 256 MB, and returns the result.
 */
function run(body: string) {
  const program = `
    import { spawn } from 'node:child_process'
    import { once } from 'node:events'
    import { setImmediate as nextTurn } from 'node:timers/promises'
    import { getHeapSpaceStatistics } from 'node:v8'
    import { noteAllocated } from '${FOLDER}/system/allocated-bytes.ts'
    import { SystemMemory } from '${FOLDER}/process/memory.ts'
    import { countChild } from '${FOLDER}/process/resident-memory.ts'
    import { sizeHeapForNode } from '${FOLDER}/process/v8-tuning.ts'
    const MIB = 2 ** 20
    sizeHeapForNode()
    const memory = new SystemMemory(256 * MIB, console)
    let sampledBytes
    memory.watch((bytes) => (sampledBytes = bytes))
    const sample = () => (memory.sample(), sampledBytes / MIB)
    console.log(JSON.stringify(await (async () => { ${body} })()))`
  const args = ['--input-type=module', '--eval', program]
  return JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' }))
}

describe.runIf(process.platform === 'linux')('measured process memory on Linux', () => {
  it('decreases as soon as scattered buffers are freed', () => {
    const { freedMib, isEmpty } = run(`
      const buffers = Array.from({ length: 100 }, () => memory.allocator.allocate(MIB).fill(1))
      const before = sample()
      for (let i = 0; i < 100; i += 2) memory.allocator.free(buffers[i])
      return { freedMib: before - sample(), isEmpty: !memory.allocator.allocate(MIB).includes(1) }`)
    expect(freedMib).toBeGreaterThan(40)
    expect(isEmpty).toBe(true)
  })

  it('decreases after a node is closed and replaced, even for small buffers', () => {
    const freedMib = run(`
      globalThis.mapped = Array.from({ length: 50 }, () => memory.allocator.allocate(MIB).fill(1))
      globalThis.small = Array.from({ length: 1000 }, () => Buffer.alloc(MIB / 16, 1))
      const before = sample()
      memory.close()
      new SystemMemory(256 * MIB, console)
      for (let i = 0; i < 999; i++) if (i % 10 > 0) small[i] = undefined
      for (let i = 0; i < 100 && before - sample() <= 90; i++) await nextTurn(memory.collect())
      return before - sample()`)
    expect(freedMib).toBeGreaterThan(90)
  })

  it('is estimated where the kernel reports no anonymous memory, even while no file can be opened', () => {
    const { warnings, addedMib, freedMib } = run(`
      const fs = process.getBuiltinModule('fs')
      const { openSync } = fs
      fs.openSync = (path, ...rest) => openSync(path === '/proc/self/status' ? '/proc/self/limits' : path, ...rest)
      process.getBuiltinModule('module').syncBuiltinESMExports()
      const warnings = []
      const estimated = new SystemMemory(256 * MIB, { warn: (text) => warnings.push(text) })
      memory.close()
      estimated.watch((bytes) => (sampledBytes = bytes))
      const estimate = () => (estimated.sample(), sampledBytes / MIB)
      const empty = estimate()
      const buffers = Array.from({ length: 50 }, () => estimated.allocator.allocate(MIB).fill(1))
      const [full, fullRss] = [estimate(), process.memoryUsage.rss()]
      for (const buffer of buffers) estimated.allocator.free(buffer)
      const freedMib = (fullRss - process.memoryUsage.rss()) / MIB
      process.memoryUsage = () => fs.openSync('/no/file/descriptor')
      estimated.sample()
      return { warnings, addedMib: full - empty, freedMib }`)
    expect(warnings).toEqual([expect.stringContaining('can only estimate it')])
    expect(Math.min(addedMib, freedMib)).toBeGreaterThan(35)
  })

  it('includes the memory of a child process until the child exits', () => {
    const childMib = run(`
      const child = spawn(process.execPath, ['-e', 'kept = Buffer.alloc(2 ** 26, 1); console.log(); process.stdin.resume()'])
      countChild(child)
      await once(child.stdout, 'data')
      const before = sample()
      child.kill()
      await once(child, 'exit')
      return before - sample()`)
    expect(childMib).toBeGreaterThan(55)
  })
})

it("unreachable buffers are garbage-collected long before V8's own threshold of 32 MiB", () => {
  const peakMib = run(`
    let peak = 0
    for (let i = 0; i < 400; i++) {
      noteAllocated(Buffer.alloc(MIB / 4).length)
      peak = Math.max(peak, process.memoryUsage().arrayBuffers)
      await nextTurn()
    }
    return peak / MIB`)
  expect(peakMib).toBeLessThan(20)
})

it.runIf(/^v26\./.test(process.version))(
  "V8's young generation stays small on a node with little memory",
  () => {
    const youngMib = run(`
    const kept = []
    for (let i = 0; i < 2e6; i++) {
      kept[i % 100_000] = { i }
      if (i % 10_000 === 0) await nextTurn()
    }
    return getHeapSpaceStatistics().find((space) => space.space_name === 'new_space').space_size / MIB`)
    expect(youngMib).toBeLessThan(9)
  },
)
