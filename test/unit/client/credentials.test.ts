/** Tests how a client gets its tokens, and when it requests the next token. */

import { describe, expect, it } from 'vitest'
import { Credentials, type GivenToken } from '../../../src/client/connection/credentials.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

const MINUTE_MS = 60_000

function jwt(times: { readonly iat?: number; readonly exp?: number }, id = ''): string {
  const payload = Buffer.from(JSON.stringify({ ...times, id })).toString('base64url')
  return `e30.${payload}.c2ln`
}

interface Bench {
  readonly time: VirtualTime
  readonly credentials: Credentials
  /** The times at which the token function was called, in milliseconds from the start. */
  readonly calls: number[]
  readonly failures: unknown[]
}

function bench(source: (call: number, time: VirtualTime) => GivenToken | Promise<GivenToken>): Bench {
  const time = new VirtualTime()
  const [calls, failures]: [number[], unknown[]] = [[], []]
  const credentials = new Credentials(
    () => {
      calls.push(time.monotonicMs())
      return source(calls.length, time)
    },
    { clock: time, scheduler: time, random: new SeededRandom(3), failed: (error) => failures.push(error) },
  )
  return { time, credentials, calls, failures }
}

const seconds = (time: VirtualTime, more: number): number => Math.floor(time.wallMs() / 1000) + more

describe('a token function', () => {
  it("is called again before 80 % of the current token's lifetime has passed", async () => {
    const { time, credentials, calls } = bench((call, at) => jwt({ exp: seconds(at, 300) }, `${call}`))
    expect(credentials.current).toBeUndefined()
    await time.advance(1)
    const first = credentials.current
    await time.advance(20 * MINUTE_MS)
    expect(calls.length).toBe(6)
    for (const [i, atMs] of calls.slice(1).entries()) {
      const share = (atMs - (calls[i] as number)) / 300_000
      expect(share).toBeGreaterThanOrEqual(0.74)
      expect(share).toBeLessThanOrEqual(0.81)
    }
    expect(credentials.current).not.toBe(first)
  })

  it('the client renews a token in time if the token arrives half expired or has an explicit `expiresAt`', async () => {
    const cached = bench((_, at) => jwt({ iat: seconds(at, -150), exp: seconds(at, 150) }))
    void cached.credentials.current
    await cached.time.advance(74_000)
    expect(cached.calls.length).toBe(1)
    await cached.time.advance(17_000)
    expect(cached.calls.length).toBe(2)
    const opaque = bench((call, at) => ({ token: `t${call}`, expiresAt: new Date(at.wallMs() + 100_000) }))
    void opaque.credentials.current
    await opaque.time.advance(81_000)
    expect(opaque.credentials.current).toBe('t2')
  })

  it('the client retries a failing token function, and meanwhile uses the last token until it expires', async () => {
    const { time, credentials, calls, failures } = bench((call, at) => {
      if (call > 1) throw new Error('the issuer is down')
      return jwt({ exp: seconds(at, 100) })
    })
    void credentials.current
    await time.advance(95_000)
    expect(credentials.current).toMatch(/^e30/)
    expect(failures.length).toBeGreaterThan(4)
    // The token is still used for 30 s after its expiry, to allow for clock skew.
    await time.advance(34_000)
    expect(credentials.current).toMatch(/^e30/)
    await time.advance(2_000)
    const error = credentials.current
    expect(error).toBeInstanceOf(CacheError)
    expect(error).toMatchObject({
      code: 'UNAUTHENTICATED',
      message: expect.stringContaining('issuer is down'),
    })
    const before = calls.length
    await time.advance(10 * MINUTE_MS)
    expect(calls.length - before).toBeLessThanOrEqual(41)
    expect(calls.length - before).toBeGreaterThanOrEqual(19)
  })

  it('counts as failed if it hangs or returns an invalid token', async () => {
    for (const given of [
      '',
      'two words',
      7,
      undefined,
      'x'.repeat(33_000),
      { token: 't', expiresAt: Number.NaN },
    ]) {
      const { time, credentials, failures } = bench(() => given as string)
      void credentials.current
      await time.advance(1)
      expect([given, failures.length]).toEqual([given, 1])
      credentials.close()
    }
    const { time, credentials, failures } = bench(() => new Promise(() => {}))
    void credentials.current
    await time.advance(31_000)
    expect(String(failures[0])).toContain('did not return')
  })
})

describe('a token that a node refuses', () => {
  it('the client retries at once with a new token, but not a second time', async () => {
    const { time, credentials, calls } = bench((call) => `t${Math.min(call, 2)}`)
    void credentials.current
    await time.advance(1)
    expect(credentials.recordRefusal('t1')).toBe(true)
    expect(credentials.current).toBeUndefined()
    await time.advance(1)
    expect([credentials.current, calls.length]).toEqual(['t2', 2])
    // Simulates a late refusal on another stream that still used the old token.
    expect(credentials.recordRefusal('t1')).toBe(true)
    expect(credentials.recordRefusal('t2')).toBe(false)
    expect(credentials.recordRefusal('t2')).toBe(false)
    await time.advance(10 * MINUTE_MS)
    expect(calls.length).toBeLessThan(45)
  })

  it('is not replaced if it was given as a fixed string', () => {
    const time = new VirtualTime()
    const ports = { clock: time, scheduler: time, random: new SeededRandom(1), failed: () => {} }
    const credentials = new Credentials('fixed', ports)
    expect([credentials.current, credentials.recordRefusal('fixed')]).toEqual(['fixed', false])
  })
})
