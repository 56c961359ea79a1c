import { describe, expect, it } from 'vitest'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { HEAP_ALLOCATOR } from '../../../src/kernel/memory/process-memory.ts'

const MIB = 1024 * 1024

describe('MemoryAccount', () => {
  it('sums the memory in use by purpose', () => {
    const account = new MemoryAccount(1000)
    account.add('engine', 300)
    account.add('backlog', 50)
    account.add('engine', -100)
    expect(account.totalBytes).toBe(250)
    expect([account.held('engine'), account.held('backlog'), account.held('rest')]).toEqual([200, 50, 0])
  })

  it('reports high or full memory when usage reaches the corresponding threshold', () => {
    const account = new MemoryAccount(1000 * MIB, 0.8)
    const levels = [0, 799, 800, 999, 1000].map((mebibytes) => {
      account.add('engine', mebibytes * MIB - account.totalBytes)
      return account.level
    })
    expect(levels).toEqual(['normal', 'normal', 'high', 'high', 'full'])
  })

  it('leaves headroom below the limit for garbage, background jobs and the operating system', () => {
    expect(new MemoryAccount(1000 * MIB, 0.99).highBytes).toBe(936 * MIB)
    const { highBytes, fullBytes } = new MemoryAccount(256 * MIB, 0.9, HEAP_ALLOCATOR)
    expect([Math.floor(highBytes / MIB), fullBytes / MIB]).toEqual([166, 226])
    expect(new MemoryAccount(1000 * MIB, 0.85, HEAP_ALLOCATOR).highBytes).toBe(850 * MIB)
  })

  it('ignores normal fluctuations of the process memory when deciding on eviction', () => {
    const account = new MemoryAccount(2048 * MIB, 0.9, HEAP_ALLOCATOR)
    account.add('engine', 400 * MIB)
    const figures = [430, 520, 550, 450].map((mebibytes) => {
      account.observe(mebibytes * MIB)
      return [account.totalBytes / MIB, account.busyBytes / MIB]
    })
    expect(figures).toEqual([
      [430, 480],
      [520, 480],
      [550, 510],
      [450, 480],
    ])
  })

  it('refuses allocations before the process reaches its limit', () => {
    const account = new MemoryAccount(256 * MIB, 0.9, HEAP_ALLOCATOR)
    account.add('engine', 100 * MIB)
    account.observe(221 * MIB)
    expect([account.makeRoom(5 * MIB), account.makeRoom(6 * MIB)]).toEqual([true, false])
    expect(account.usedShare(29 * MIB)).toBe(0.75)
    account.observe(240 * MIB)
    expect([account.level, account.usedShare(38 * MIB)]).toEqual(['full', 1])
    account.isLoading = true
    expect(account.makeRoom(6 * MIB)).toBe(true)
  })

  it('evicts for the last snapshot only to keep half of the margin, even if the reserve is already used up', () => {
    const account = new MemoryAccount(256 * MIB, 0.9, HEAP_ALLOCATOR)
    account.add('engine', 100 * MIB)
    account.observe(206 * MIB)
    account.allowLastSnapshot()
    // Half of the margin ends at 241 MiB, and dead records may take 11.4 MiB of that.
    const evicts = [229, 230].map((mebibytes) => {
      account.observe(mebibytes * MIB)
      return account.busyBytes >= account.highBytes
    })
    expect(evicts).toEqual([false, true])
  })

  it('always leaves room for some entries, however much other memory the process uses', () => {
    const account = new MemoryAccount(256 * MIB, 0.9, HEAP_ALLOCATOR)
    account.observe(1000 * MIB)
    expect(account.makeRoom(50 * MIB)).toBe(true)
  })
})
