import { describe, expect, it } from 'vitest'
import { MemoryAccount } from '../../../src/kernel/memory-account.ts'

const MIB = 1024 * 1024

function observe(account: MemoryAccount, bytes: number, samples: number, wasCollected = false): void {
  for (let i = 0; i < samples; i++) account.observe({ bytes, wasCollected })
}

describe('MemoryAccount', () => {
  it('adds up what is held, by purpose', () => {
    const account = new MemoryAccount(1000)
    account.add('engine', 300)
    account.add('backlog', 50)
    account.add('engine', -100)
    expect(account.totalBytes).toBe(250)
    expect([account.held('engine'), account.held('backlog'), account.held('rest')]).toEqual([200, 50, 0])
  })

  it('tells its level by the watermarks', () => {
    const account = new MemoryAccount(1000 * MIB, 0.8)
    const levels = [0, 799, 800, 999, 1000].map((mebibytes) => {
      account.add('engine', mebibytes * MIB - account.totalBytes)
      return account.level
    })
    expect(levels).toEqual(['normal', 'normal', 'high', 'high', 'full'])
  })

  it('leaves room for garbage and the runtime above the watermark', () => {
    expect(new MemoryAccount(1000 * MIB, 0.99).highBytes).toBe(936 * MIB)
    expect(new MemoryAccount(200 * MIB, 0.85, true).highBytes).toBe(120 * MIB)
    expect(new MemoryAccount(1000 * MIB, 0.85, true).highBytes).toBe(850 * MIB)
  })

  it('expects the heap of a busy process before samples show it', () => {
    const account = new MemoryAccount(1000 * MIB, 0.85, true)
    observe(account, 20 * MIB, 1, true)
    expect([account.totalBytes, account.busyBytes]).toEqual([20 * MIB, 56 * MIB])
    observe(account, 90 * MIB, 16, true)
    expect([account.totalBytes, account.busyBytes]).toEqual([90 * MIB, 90 * MIB])
  })

  it('counts what the process holds beyond what was reported, once it has outlasted a collection', () => {
    const account = new MemoryAccount(1000)
    account.add('engine', 400)
    observe(account, 500, 1, true)
    expect(account.held('rest')).toBe(100)
    observe(account, 900, 15, true)
    expect(account.held('rest')).toBe(100)
    observe(account, 900, 1)
    expect(account.held('rest')).toBe(500)
    observe(account, 300, 1)
    expect(account.held('rest')).toBe(0)
  })

  it('does not count garbage, however long it waits for its collection', () => {
    const account = new MemoryAccount(1000)
    observe(account, 100, 1, true)
    observe(account, 900, 100)
    observe(account, 120, 1, true)
    observe(account, 900, 100)
    expect(account.held('rest')).toBe(120)
  })
})
