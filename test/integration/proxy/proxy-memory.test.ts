/**
 * Tests the Redis proxy with workloads that hit each of its memory limits. The test kills the proxy if its resident
 * memory exceeds the documented requirement.
 */

import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { encodeReply } from '../../../src/proxy/resp/reply.ts'
import { MAIN } from '../../harness/launch.ts'
import { launchScript } from '../../harness/processes.ts'
import { RespClient } from '../../support/redis/resp-client.ts'

const MIB = 1024 * 1024
const CAP_MIB = 1536
const TOO_MUCH = /all connections together held too much/

const command = (...words: (string | string[])[]) => encodeReply(words.flat(), 2)
const noise = (bytes: number) => randomBytes(bytes).toString('latin1')
const names = (count: number, prefix = '') => Array.from({ length: count }, (_, i) => `${prefix}${i}`)

interface Load {
  readonly redis: RespClient
  /** Opens connections that send the text and read nothing. */
  stall(connections: number, text: string): Promise<unknown>
}

function storeLargestHash(redis: RespClient) {
  return redis.raw(
    command(
      'HSET',
      'h',
      names(10_000).flatMap((field) => [field, noise(800)]),
    ),
  )
}

/**
 * The workloads. Each comes with a pattern for the warning that the proxy logs when it reaches the limit. Some limits
 * only delay commands and log no warning; the pattern then matches the proxy's "ready" line instead.
 */
const LOADS: [string, RegExp, (load: Load) => Promise<unknown>][] = [
  [
    'short unread messages',
    TOO_MUCH,
    async ({ redis, stall }) => {
      await stall(50, command('SUBSCRIBE', 'c'))
      await expect.poll(() => redis.send('PUBLISH', 'c', '')).toBe(':50')
      const lines = Array<string>(200).fill(`PUBLISH c ${'m'.repeat(40)}`)
      for (let isFull = false; !isFull;) isFull = (await redis.all(...lines)).at(-1) !== ':50'
    },
  ],
  [
    'the unread messages of one connection',
    /were unread/,
    async ({ redis, stall }) => {
      await stall(1, command('SUBSCRIBE', 'c'))
      await expect.poll(() => redis.send('PUBLISH', 'c', '')).toBe(':1')
      const message = noise(60_000)
      for (let isFull = false; !isFull;) isFull = (await redis.send('PUBLISH', 'c', message)) !== ':1'
    },
  ],
  [
    'large unread replies',
    TOO_MUCH,
    async ({ redis, stall }) => {
      await redis.send('SET', 'k', noise(8 * MIB))
      await stall(25, command('GET', 'k').repeat(8))
    },
  ],
  [
    'replies that contain many values',
    TOO_MUCH,
    async ({ redis, stall }) => {
      await redis.send('SET', 'k', noise(MIB))
      expect(await redis.raw(command('MGET', Array(130).fill('k')))).toMatch(/the reply would exceed/)
      await stall(15, command('MGET', Array(120).fill('k')))
    },
  ],
  [
    'unread replies of compressible values',
    TOO_MUCH,
    async ({ redis, stall }) => {
      await redis.send('SET', 'k', 'x'.repeat(16 * MIB))
      await stall(25, command('GET', 'k').repeat(16))
    },
  ],
  [
    'unread replies of the largest hash',
    TOO_MUCH,
    async ({ redis, stall }) => {
      await storeLargestHash(redis)
      await stall(
        100,
        (command('HGETALL', 'h') + command('HRANDFIELD', 'h', '-10000', 'WITHVALUES')).repeat(4),
      )
    },
  ],
  [
    'writes to a full hash',
    /HSET .* was refused/,
    async ({ redis, stall }) => {
      await storeLargestHash(redis)
      await stall(200, command('HSET', 'h', '1', 'new') + command('HGET', 'h', '1'))
      await redis.send('HSET', 'h', 'one more', '')
    },
  ],
  [
    'a long reply of HMGET',
    /HMGET .* was refused/,
    async ({ redis, stall }) => {
      await redis.send('HSET', 'h', 'f', noise(MIB))
      await stall(25, command('HMGET', 'h', Array(10_000).fill('f')))
    },
  ],
  [
    'scripts that list and read all keys',
    /EVAL .* was (stopped|refused)/,
    async ({ redis, stall }) => {
      for (const key of names(100)) await redis.send('SET', key, noise(MIB))
      const script = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('GET', key) end"
      await stall(30, command('EVAL', script, '0'))
      await redis.send('EVAL', script, 0)
    },
  ],
  [
    'incomplete commands',
    TOO_MUCH,
    ({ stall }) => stall(30, command('ECHO', 'x'.repeat(60 * MIB)).slice(0, -5)),
  ],
  ['commands with very many keys', TOO_MUCH, ({ stall }) => stall(60, command('MGET', names(200_000)))],
  [
    'commands with many keys on many connections',
    /^ready/,
    async ({ redis, stall }) => {
      const mget = command('MGET', names(1000))
      await stall(1000, mget)
      expect(await redis.raw(mget)).toEqual(['*', ...Array(1000).fill('nil')])
    },
  ],
  [
    'open transactions',
    TOO_MUCH,
    ({ stall }) => stall(30, command('MULTI') + command('ECHO', noise(10_000)).repeat(6000)),
  ],
  [
    'transactions of very many short commands',
    /^ready/,
    async ({ redis, stall }) => {
      const transaction = command('MULTI') + command('PING').repeat(300_000) + command('EXEC')
      await stall(8, transaction + command('INCR', 'done'))
      await expect.poll(() => redis.send('GET', 'done'), { timeout: 150_000 }).toBe('$8')
    },
  ],
  ['watched keys', TOO_MUCH, ({ stall }) => stall(80, command('WATCH', names(128, '{a}'.repeat(21_000))))],
  [
    'subscriptions',
    /SUBSCRIBE .* was refused/,
    async ({ redis, stall }) => {
      await stall(4, command('SUBSCRIBE', names(10_000)))
      await expect.poll(() => redis.send('PUBLISH', '9999', '')).toBe(':4')
      await redis.send('SUBSCRIBE', 'more')
    },
  ],
  [
    'the maximum number of connections',
    /the proxy has 10000 already/,
    async ({ stall }) => {
      for (let i = 0; i < 100; i++) await stall(100, command('PING'))
    },
  ],
  [
    'a long reply of KEYS',
    /KEYS .*the reply would exceed/,
    async ({ redis }) => {
      const keys = names(140_000, 'k'.repeat(1000))
      while (keys.length > 0)
        await redis.raw(
          command(
            'MSET',
            keys.splice(-1000).flatMap((key) => [key, '']),
          ),
        )
      await redis.send('KEYS', '*')
    },
  ],
  [
    'scripts',
    /EVAL .* was stopped/,
    async ({ redis }) => {
      for (const script of names(6, '-'.repeat(1_000_000))) await redis.send('SCRIPT', 'LOAD', script)
      await redis.send('EVAL', 'return #cjson.decode(ARGV[1])', 0, `[${'[],'.repeat(1_390_000)}0]`)
      for (let i = 0; i < 4; i++) await redis.send('EVAL', "local s = 'x' while true do s = s .. s end", 0)
    },
  ],
]

it.runIf(process.platform === 'linux').each(LOADS)(
  'a proxy stays within its memory limit under this workload: %s',
  { timeout: 180_000 },
  async (_name, warning, load) => {
    const proxy = launchScript([MAIN, 'proxy', '--embedded', '--listen', '127.0.0.1:0', '--timeout', '30s'])
    onTestFinished(async () => void (await proxy.end('SIGKILL')))
    const [, port] = await proxy.printed(/ready: .*:(\d+)\n/)
    const open = () => {
      const socket = connect(Number(port), '127.0.0.1').on('error', () => {})
      onTestFinished(() => void socket.destroy())
      return socket
    }
    let peakMib = 0
    const measure = () => {
      if (!proxy.isRunning) return
      const [, kib = 0] = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${proxy.child.pid}/status`, 'utf8')) ?? []
      peakMib = Math.max(peakMib, Number(kib) / 1024)
      if (peakMib > CAP_MIB) proxy.child.kill('SIGKILL')
    }
    const timer = setInterval(measure, 50)
    onTestFinished(() => clearInterval(timer))
    const redis = new RespClient(open())
    await load({
      redis,
      stall(length, text) {
        const bytes = Buffer.from(text, 'latin1')
        return Promise.all(
          Array.from({ length }, () => new Promise((sent) => open().pause().write(bytes, sent))),
        )
      },
    })
    await proxy.printed(warning)
    // Send one more read before the final measurement. This read queues behind the workload's reads at the node, so its
    // answer shows that those reads have run.
    const answer = await redis.send('GET', 'k')
    measure()
    expect(peakMib).toBeLessThan(CAP_MIB)
    expect(answer).not.toBe('closed')
  },
)

const FILLING_SCRIPT = "local s = 'x' while true do s = s .. s end"

async function startEmbeddedProxy(...nodeFlags: string[]) {
  const proxy = launchScript([...nodeFlags, MAIN, 'proxy', '--embedded', '--listen', '127.0.0.1:0'])
  onTestFinished(async () => void (await proxy.end('SIGKILL')))
  const [, port] = await proxy.printed(/ready: .*:(\d+)\n/)
  const socket = connect(Number(port), '127.0.0.1').on('error', () => {})
  onTestFinished(() => void socket.destroy())
  return { proxy, redis: new RespClient(socket) }
}

it('a proxy forces no full garbage collection after a script that it has stopped', async () => {
  const { proxy, redis } = await startEmbeddedProxy('--trace-gc')
  for (let i = 0; i < 5; i++) expect(await redis.send('EVAL', FILLING_SCRIPT, 0)).toMatch(/was stopped/)
  await proxy.end('SIGTERM')
  const { output } = await proxy.finished
  expect(output).toMatch(/Scavenge/)
  // V8 gives "testing" as the reason for a collection that the program has forced.
  expect(output.match(/Mark-Compact.* testing;/g)?.length ?? 0).toBe(0)
})

it.runIf(process.platform === 'linux')(
  'a proxy gives back the memory of scripts that it has stopped',
  async () => {
    const { proxy, redis } = await startEmbeddedProxy()
    const peakMib = () =>
      Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${proxy.child.pid}/status`, 'utf8'))?.[1]) / 1024
    const beforeMib = peakMib()
    for (let i = 0; i < 40; i++) expect(await redis.send('EVAL', FILLING_SCRIPT, 0)).toMatch(/was stopped/)
    // Each stopped script leaves an interpreter of about 64 MiB behind.
    expect(peakMib() - beforeMib).toBeLessThan(4 * 64)
    expect(await redis.send('EVAL', 'return 7', 0)).toBe(':7')
  },
)
