/** Tests how a node's log handles text from users and untrusted sources. */

import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { createSystemLog, type SystemLog } from '../../../src/adapters/process/log.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

/** A hostile string that clears a terminal, reverses the text direction, and forges another log line. */
const HOSTILE = 'x\u001b[2J\u009b2J\u202e\u2028\u0085\r\n{"level":"error","msg":"%s forged %d"}'

describe('a log', () => {
  let folder: string
  let fd: number
  let log: SystemLog

  beforeEach(() => {
    folder = folderForTest()
    fd = openSync(join(folder, 'log'), 'w')
    log = createSystemLog({ target: fd, fields: { node: 'node1' } })
  })
  afterEach(() => {
    closeSync(fd)
  })
  const written = async (): Promise<string[]> => {
    await log.flushed(5000)
    return readFileSync(join(folder, 'log'), 'utf8').split('\n').slice(0, -1)
  }

  it('escapes hostile text, so that the text cannot forge a log line or control a terminal', async () => {
    log.warn(HOSTILE, { reason: HOSTILE, [HOSTILE]: { inner: [HOSTILE] } })
    const lines = await written()
    expect(lines).toHaveLength(1)
    expect(lines[0]).not.toMatch(/[\p{Cc}\u2028\u2029\u202a-\u202e]/u)
    const { time: _, ...line } = JSON.parse(lines[0] ?? '') as Record<string, unknown>
    expect(line).toEqual({
      level: 'warn',
      node: 'node1',
      reason: HOSTILE,
      [HOSTILE]: { inner: [HOSTILE] },
      msg: HOSTILE,
    })
  })

  it('renames fields that would duplicate a JSON key', async () => {
    log.warn('said', { node: 'node2', level: 1, time: 2, msg: 3 })
    const [line = ''] = await written()
    expect(JSON.stringify(JSON.parse(line))).toBe(line)
    expect(JSON.parse(line)).toMatchObject({ node: 'node1', node_: 'node2', msg: 'said', msg_: 3 })
  })

  it('truncates long values, and shows only the length of binary data', async () => {
    const many = Object.fromEntries(Array.from({ length: 1000 }, (_, i) => [`name${i}`, 'y'.repeat(5000)]))
    log.info('x'.repeat(1_000_000), { value: new Uint8Array(12), long: 'z'.repeat(5000), many })
    const [line = ''] = await written()
    expect(line.length).toBeLessThan(20_000)
    expect(JSON.parse(line)).toMatchObject({
      value: '12 bytes',
      long: `${'z'.repeat(1000)}… (4000 more characters)`,
      many: { name0: `${'y'.repeat(1000)}… (4000 more characters)` },
    })
  })

  it('includes the stack trace and cause of an unexpected error', async () => {
    const cause = new TypeError('x is undefined')
    log.error('failed', { error: new CacheError('INTERNAL', 'it broke', { cause }) })
    const [line = ''] = await written()
    const { error } = JSON.parse(line) as { error: string }
    expect(error).toMatch(/it broke\n {4}at .*\ncaused by TypeError: x is undefined\n {4}at /s)
  })
})
