import { describe, expect, it } from 'vitest'
import {
  CacheError,
  ERROR_KINDS,
  type ErrorCode,
  errorCodeFromWire,
  toCacheError,
} from '../../../src/kernel/errors.ts'

const codes = Object.keys(ERROR_KINDS) as ErrorCode[]

describe('an error code', () => {
  it('has a unique wire number from 1 to 127, which maps back to the code', () => {
    const numbers = codes.map((code) => ERROR_KINDS[code].wire)
    expect(new Set(numbers).size).toBe(codes.length)
    for (const code of codes) {
      expect(ERROR_KINDS[code].wire).toBeGreaterThanOrEqual(1)
      expect(ERROR_KINDS[code].wire).toBeLessThanOrEqual(127)
      expect(errorCodeFromWire(ERROR_KINDS[code].wire)).toBe(code)
    }
  })

  it('is decoded as INTERNAL if this release does not know its wire number', () => {
    expect([0, 200, 255, -1, Number.NaN].map(errorCodeFromWire)).toEqual(Array(5).fill('INTERNAL'))
  })

  it('has a gRPC status other than OK', () => {
    for (const code of codes) {
      expect(ERROR_KINDS[code].grpcStatus).toBeGreaterThanOrEqual(1)
      expect(ERROR_KINDS[code].grpcStatus).toBeLessThanOrEqual(16)
    }
  })

  it('is never retryable if it means that the outcome of the operation is unknown', () => {
    for (const code of codes) {
      const error = new CacheError(code, 'x')
      if (error.outcome === 'unknown') expect(error.retryable).toBe(false)
    }
    expect(new CacheError('OUTCOME_UNKNOWN', 'x').outcome).toBe('unknown')
    expect(new CacheError('TIMEOUT', 'x').outcome).toBe('none')
  })
})

describe('a CacheError', () => {
  it('carries its code, message, cause, node and key', () => {
    const cause = new Error('below')
    const error = new CacheError('UNAVAILABLE', 'no', { cause, node: 'n1', key: 'k' })
    expect(error).toMatchObject({
      name: 'CacheError',
      code: 'UNAVAILABLE',
      message: 'no',
      node: 'n1',
      key: 'k',
    })
    expect(error.cause).toBe(cause)
    expect(error.retryable).toBe(true)
    expect(error).toBeInstanceOf(Error)
    expect('cause' in new CacheError('CLOSED', 'x')).toBe(false)
  })

  it('`toCacheError` wraps any thrown value, but returns a CacheError unchanged', () => {
    const error = new CacheError('CLOSED', 'x')
    expect(toCacheError(error)).toBe(error)
    const cause = new RangeError('odd')
    expect(toCacheError(cause)).toMatchObject({ code: 'INTERNAL', message: 'unexpected failure: odd', cause })
    expect(toCacheError('text')).toMatchObject({ code: 'INTERNAL', message: 'unexpected failure: text' })
    expect(toCacheError(undefined).code).toBe('INTERNAL')
  })
})
