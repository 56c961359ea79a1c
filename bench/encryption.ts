/**
 * `npm run bench -- encryption` measures the cost of client-side encryption per value: encoding and encrypting on a
 * write, and decrypting and decoding on a read.
 *
 * Each round measures the codec without encryption, the codec with encryption, and a minimal use of the Node.js cipher
 * on the same bytes. The overhead of ringcache is the cost of the encrypting codec minus the other two costs.
 */

import { createCipheriv, createDecipheriv, createSecretKey, randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { systemClock } from '../src/adapters/system/clock.ts'
import { systemRandom } from '../src/adapters/system/random.ts'
import { systemScheduler } from '../src/adapters/system/scheduler.ts'
import { RegionHandle } from '../src/client/calls/target.ts'
import { EncryptingCodec } from '../src/client/codecs/encrypting-codec.ts'
import { ValueCodec } from '../src/client/codecs/value-codec.ts'
import { KeyRing } from '../src/security/key-ring.ts'
import type { CommandLine } from '../test/harness/command-line.ts'
import { nowMs } from '../test/harness/monotonic.ts'
import { median } from '../test/harness/statistics.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'

const USAGE = `npm run bench -- encryption [--seconds N] [--bytes N] [--json FILE]
  --seconds N  how long to measure (default 10)
  --bytes N    length of the values (default 200)
  --json FILE  also write the figures to a file`

interface Options {
  readonly seconds: number
  readonly bytes: number
  readonly json: string | undefined
}

interface Subject {
  write(): unknown
  /** Returns a copy of the bytes that the last `write` produced. */
  stored(): Uint8Array
  read(stored: Uint8Array): unknown
}

/** The median cost of each variant, in microseconds per value. */
export interface EncryptionFigures {
  readonly plain: Cost
  readonly encrypted: Cost
  readonly cipher: Cost
  /** The overhead of ringcache, which is `encrypted` minus `plain` and `cipher`. */
  readonly own: Cost
}

interface Cost {
  readonly write: number
  readonly read: number
}

const ROUND_MS = 50
/** The number of values to process between two checks of the clock. */
const VALUES_PER_CLOCK_CHECK = 200
const REGION = new RegionHandle('default', '')
const KEY = 'user:12345'

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse, run: report })
}

function parse(given: CommandLine): Options {
  return {
    seconds: given.whole('seconds', 10, 1, 3600),
    bytes: given.whole('bytes', 200, 1, 1024 * 1024),
    json: given.text('json'),
  }
}

async function report({ seconds, bytes, json }: Options): Promise<number> {
  const figures = await measure(seconds, bytes)
  console.log(`Microseconds per value of ${bytes} bytes`)
  const row = (name: string, { write, read }: Cost): string[] => [name, write.toFixed(2), read.toFixed(2)]
  const rows = [
    row('without encryption', figures.plain),
    row('with encryption', figures.encrypted),
    row('the cipher alone', figures.cipher),
    row('beyond both', figures.own),
  ]
  for (const line of table([['', 'write', 'read'], ...rows])) console.log(line)
  if (json !== undefined) writeFileSync(json, `${JSON.stringify(figures, undefined, 2)}\n`)
  return 0
}

export async function measure(seconds: number, bytes: number): Promise<EncryptionFigures> {
  const value = 'x'.repeat(bytes)
  const form = {
    serializer: 'msgpack',
    compressFromBytes: Number.POSITIVE_INFINITY,
    rawBytesMax: 2 ** 30,
  } as const
  const keys = await KeyRing.open(
    { provider: () => [{ id: '2026-01', key: randomBytes(32) }], timeoutMs: 1000, refreshMs: 60_000 },
    { clock: systemClock, scheduler: systemScheduler, failed: () => {} },
  )
  const settings = { isDefault: true, isRequired: false, rotationMs: 86_400_000 }
  const ports = { keys, random: systemRandom, nowMs: () => 0 }
  const subjects = [
    codecOf(new ValueCodec(form), value),
    codecOf(new EncryptingCodec(form, settings, ports), value),
    cipherOf(value),
  ]
  const samples = subjects.map((): [number[], number[]] => [[], []])
  const rounds = Math.ceil((seconds * 1000) / (ROUND_MS * 2 * subjects.length))
  // The first rounds only warm up.
  for (let round = -3; round < rounds; round++) {
    for (const [s, subject] of subjects.entries()) {
      subject.write()
      const stored = subject.stored()
      const costs = [microseconds(() => subject.write()), microseconds(() => subject.read(stored))]
      if (round >= 0) for (const [i, cost] of costs.entries()) samples[s]?.[i]?.push(cost)
    }
  }
  const [plain, encrypted, cipher] = samples.map(([write, read]) => ({
    write: median(write),
    read: median(read),
  })) as [Cost, Cost, Cost]
  // The overhead is computed separately for each round, because the machine's speed varies between rounds by more than
  // the overhead itself.
  const beyond = (kind: 0 | 1): number => {
    const [without = [], whole = [], alone = []] = samples.map((sample) => sample[kind])
    return median(whole.map((cost, round) => cost - (without[round] ?? 0) - (alone[round] ?? 0)))
  }
  const own = { write: beyond(0), read: beyond(1) }
  return { plain, encrypted, cipher, own }
}

function codecOf(codec: ValueCodec, value: unknown): Subject {
  let kind = 0
  return {
    write: () => codec.encodeFor(REGION, KEY, value),
    stored: () => {
      kind = codec.codec
      return Buffer.from(codec.bytes.subarray(codec.start, codec.end))
    },
    read: (stored) => codec.decode(kind, stored, 0, stored.length, false, REGION, KEY),
  }
}

/**
 * Creates the baseline that calls only the cipher, with a nonce, the cache key as associated data, and an
 * authentication tag.
 */
function cipherOf(value: string): Subject {
  const key = createSecretKey(randomBytes(32))
  const plain = Buffer.from(value)
  const nonce = Buffer.alloc(12)
  const data = Buffer.from(KEY)
  let tag: Buffer
  let sealed: Buffer
  return {
    write: () => {
      const cipher = createCipheriv('aes-256-gcm', key, nonce, { authTagLength: 16 })
      cipher.setAAD(data)
      sealed = cipher.update(plain)
      cipher.final()
      tag = cipher.getAuthTag()
    },
    stored: () => sealed,
    read: (stored) => {
      const cipher = createDecipheriv('aes-256-gcm', key, nonce, { authTagLength: 16 })
      cipher.setAAD(data)
      cipher.setAuthTag(tag)
      const opened = cipher.update(stored)
      cipher.final()
      return opened
    },
  }
}

function microseconds(work: () => unknown): number {
  const startMs = nowMs()
  let count = 0
  let spentMs = 0
  while (spentMs < ROUND_MS) {
    for (let i = 0; i < VALUES_PER_CLOCK_CHECK; i++) work()
    count += VALUES_PER_CLOCK_CHECK
    spentMs = nowMs() - startMs
  }
  return (1000 * spentMs) / count
}
