import { describe, expect, it } from 'vitest'
import type { CacheError } from '../../../src/kernel/errors.ts'
import type { KeyProvider } from '../../../src/security/encryption-keys.ts'
import { KeyRing } from '../../../src/security/key-ring.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { keyNamed } from '../../support/clients/encryption-keys.ts'

interface Bench {
  readonly time: VirtualTime
  readonly failures: CacheError[]
  open(provider: KeyProvider): Promise<KeyRing>
}

function bench(): Bench {
  const time = new VirtualTime()
  const failures: CacheError[] = []
  const ports = { clock: time, scheduler: time, failed: (error: CacheError) => void failures.push(error) }
  return {
    time,
    failures,
    open: (provider) => KeyRing.open({ provider, timeoutMs: 10_000, refreshMs: 60_000 }, ports),
  }
}

describe('a key ring', () => {
  it('has the keys of its provider, and uses the first key as the current key', async () => {
    const ring = await bench().open(async () => [keyNamed('b'), keyNamed('a')])
    expect(ring.current.id).toBe('b')
    expect(ring.find('a')?.id).toBe('a')
    expect(ring.find('c')).toBeUndefined()
  })

  it('fails to open if the provider returns no keys, fails or times out', async () => {
    const { open, time } = bench()
    await expect(open(() => [])).rejects.toMatchObject({ code: 'CONFIGURATION' })
    await expect(open(() => Promise.reject(new Error('no service')))).rejects.toThrow(/no service/)
    const never = open(() => new Promise(() => {}))
    const failure = expect(never).rejects.toMatchObject({ code: 'TIMEOUT' })
    await time.advance(10_000)
    await failure
  })

  it('reloads the keys after the refresh interval, and keeps the old keys if that fails', async () => {
    const { open, time, failures } = bench()
    let keys = [keyNamed('a')]
    let isDown = false
    const ring = await open(() => (isDown ? Promise.reject(new Error('down')) : keys))
    const before = ring.current
    keys = [keyNamed('b'), keyNamed('a')]
    ring.renew(time.monotonicMs())
    await time.advance(1)
    expect(ring.current.id).toBe('a')
    await time.advance(60_000)
    ring.renew(time.monotonicMs())
    await time.advance(1)
    expect(ring.current.id).toBe('b')
    expect(ring.find('a')).toBe(before)
    isDown = true
    for (let i = 0; i < 3; i++) {
      await time.advance(60_000)
      ring.renew(time.monotonicMs())
      await time.advance(1)
    }
    expect(ring.current.id).toBe('b')
    expect(failures.map(({ message }) => message)).toEqual([expect.stringMatching(/down/)])
  })

  it('keeps the old key if the provider returns a different key under the same id', async () => {
    const { open, failures } = bench()
    let keys = [keyNamed('a')]
    const ring = await open(() => keys)
    keys = [{ id: 'a', key: Buffer.alloc(32) }]
    await ring.refresh()
    expect(failures[0]?.message).toMatch(/the encryption key a differs from the one that had this id before/)
    expect(ring.current.key.export().equals(keyNamed('a').key as Buffer)).toBe(true)
  })

  it('asks the key provider for unknown key ids at most once a second', async () => {
    const { open, time } = bench()
    let keys = [keyNamed('a')]
    let readings = 0
    const ring = await open(() => {
      readings++
      return keys
    })
    const junk = Promise.all(Array.from({ length: 50 }, (_, i) => ring.learn(`junk-${i}`)))
    await time.advance(1)
    expect(await junk).toEqual(Array.from({ length: 50 }))
    expect(readings).toBe(2)
    expect(ring.mayLearn('junk-1')).toBe(false)
    keys = [keyNamed('b'), keyNamed('a')]
    expect(ring.mayLearn('b')).toBe(true)
    const found = ring.learn('b')
    await time.advance(1000)
    expect((await found)?.id).toBe('b')
    expect(readings).toBe(3)
  })
})
