import { describe, expect, it } from 'vitest'
import { parseClusterConfig, type Surroundings } from '../../../src/config/load.ts'
import type { PeersConfig } from '../../../src/config/secret.ts'
import type { Variables } from '../../../src/config/variables.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'

const NODES = 'nodes: [{ id: a, address: "127.0.0.1:7401" }]\n'
const GOOD = 'f00d'.repeat(16)
const SHORT = 'hunter2hunter2'

function surroundings(variables: Variables): Surroundings {
  return { variables, home: '/people/me', memoryBytes: 2 ** 40 }
}

function peers(text: string, variables: Variables = {}): PeersConfig {
  return parseClusterConfig(NODES + text, 'c.yaml', surroundings(variables)).peers
}

function mistake(text: string, variables: Variables = {}): string {
  try {
    peers(text, variables)
  } catch (error) {
    return (error as CacheError).message
  }
  return 'none'
}

describe('the configured cluster secret', () => {
  it('can be set in the file or in an environment variable', () => {
    expect(peers('')).toEqual({ secrets: [], isOptional: false })
    expect(peers(`auth: { secret: ${GOOD} }`)).toEqual({ secrets: [GOOD], isOptional: false })
    expect(peers('auth: { mode: optional }', { RINGCACHE_SECRET: GOOD })).toEqual({
      secrets: [GOOD],
      isOptional: true,
    })
    const both = `auth: { secret: '\${NEW}', previousSecret: ${GOOD} }`
    expect(peers(both, { NEW: `${GOOD}1\n` }).secrets).toEqual([`${GOOD}1`, GOOD])
  })

  it('never appears in an error message, even if it is invalid', () => {
    const messages = [
      mistake(`auth: { secret: ${SHORT} }`),
      mistake(`auth: { previousSecret: ' ${SHORT} ' }`),
      mistake('auth: { secret: 123456789 }'),
      mistake(`auth: { secret: '\${IT}' }`, { IT: SHORT }),
      mistake('', { RINGCACHE_SECRET: SHORT }),
    ]
    for (const message of messages) {
      expect(message).toContain('32 to 1024 characters')
      expect(message).not.toMatch(/hunter|123456789/)
    }
  })
})

describe('a secret in the wrong place or form', () => {
  const KEY = 'Zq8Xr1xT0bWaa9Lku2Pq7mNcD4eFgH5iJkL6wwYYuu1'
  it.each([
    `encryption: k1:${KEY}=`,
    `encryption: { variable: 'k1:${KEY}=' }`,
    `encryption: { file: keys, module: 'k1:${KEY}=' }`,
    `encryption: { k1:${KEY}= }`,
    `auth:\n  secret:${KEY}`,
    `auth: { tokens: [rct_${KEY}] }`,
    `auth: { jwt: ${KEY} }`,
    `auth: { secret: ab,${KEY} }`,
    ...['@', '*', '!', '|', '>', '%', 'a: ', '${'].map((start) => `auth:\n  secret: ${start}${KEY}`),
  ])('does not appear in the error message: %j', (text) => {
    expect(mistake(text)).toMatch(/^c\.yaml:\d+:\d+: /)
    expect(mistake(text)).not.toContain(KEY.slice(4, 12))
  })
})
