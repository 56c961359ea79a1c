import { describe, expect, it } from 'vitest'
import { virtual } from './clusters.ts'

describe('a lock', () => {
  it(
    'goes to a waiting process when the holder releases it',
    virtual({}, async ({ cache, other, sleep }) => {
      const first = await cache.lock('invoices', { ttl: '30s' })
      const waiting = other.lock('invoices', { waitTimeout: '10s' })
      expect(await Promise.race([waiting, sleep(2000).then(() => 'still waiting')])).toBe('still waiting')
      await first.release()
      expect((await waiting).fencingToken).toBeGreaterThan(first.fencingToken)
    }),
  )

  it(
    'cannot be taken while held: tryLock() returns undefined, and lock() fails after waitTimeout',
    virtual({}, async ({ cache, other }) => {
      await cache.lock('invoices', { ttl: '30s' })
      expect(await other.tryLock('invoices')).toBeUndefined()
      await expect(other.lock('invoices', { waitTimeout: '1s' })).rejects.toMatchObject({
        code: 'LOCK_TIMEOUT',
      })
    }),
  )

  it(
    'expires after its time to live if its holder loses the connection to the cluster',
    virtual({}, async ({ cache, other, disconnect }) => {
      const lost = await cache.lock('invoices', { ttl: '2s' })
      disconnect()
      await other.lock('invoices', { waitTimeout: '5s' })
      expect(lost.signal.aborted).toBe(true)
    }),
  )
})
