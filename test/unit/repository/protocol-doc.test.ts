/**
 * Checks that docs/internals/wire-format.md and the pages about replication and features match the code. The examples
 * are sent to a node, and the tables are compared with the constants. Every section and rule that the code cites must
 * exist on the cited page.
 */

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { decompress } from '../../../src/client/codecs/compression.ts'
import { SINGLE_NODE } from '../../../src/control/node-options.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { ERROR_KINDS } from '../../../src/kernel/errors.ts'
import { xxh32 } from '../../../src/kernel/hash.ts'
import { partitionOf } from '../../../src/kernel/key.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { RULES as SWITCHES } from '../../../src/kernel/rule-switch.ts'
import { NodeCore } from '../../../src/node/node-core.ts'
import { EffectKind } from '../../../src/replication/log/effects.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import { FRAME_BYTES_MAX, FrameType, INLINE_VALUE_BYTES_MAX, openFrame } from '../../../src/wire/frames.ts'
import { decodeHello, decodeWelcome } from '../../../src/wire/handshake.ts'
import { LoopbackNetwork } from '../../../src/wire/loopback.ts'
import { Codec, Flag, Opcode, Operation, readOperation, TTL_MS_MAX } from '../../../src/wire/operations.ts'
import { Rejection } from '../../../src/wire/peers/peer-frames.ts'
import { Status } from '../../../src/wire/results.ts'

const ROOT = join(import.meta.dirname, '../../..')
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')
const WIRE_FORMAT = read('docs/internals/wire-format.md')
const OVERVIEW = read('docs/internals/replication.md')
const LOG = read('docs/internals/replication/log.md')
/** The text of each page about replication, by its path below docs/internals. */
const TOPICS = new Map<string, string>(
  ['replication', 'features']
    .flatMap((folder) => readdirSync(join(ROOT, 'docs/internals', folder)).map((file) => `${folder}/${file}`))
    // The rules between sites have numbers of their own.
    .filter((page) => page !== 'features/sites.md')
    .map((page) => [page, read(`docs/internals/${page}`)]),
)
const PAGES = new Map<string, string>([
  ['wire-format.md', WIRE_FORMAT],
  ['replication.md', OVERVIEW],
  ...TOPICS,
])
const REPLICATION = [OVERVIEW, ...TOPICS.values()].join('\n')
/** Matches a citation such as `docs/internals/replication/log.md, "Followers", R17`, or the path of a page alone. */
const CITATION =
  /docs\/internals\/((?:wire-format|replication(?:\/[\w-]+)?|features\/(?!sites)[\w-]+)\.md)((?:, (?:"[^"]+"|R\d+))*)/g

/**
 * Returns the bytes of the code block in wire-format.md that is labelled `hex NAME`. In the block, "#" begins a
 * comment.
 */
function example(name: string): Uint8Array {
  const block = new RegExp(`^\`\`\`hex ${name}\n([\\s\\S]*?)^\`\`\``, 'm').exec(WIRE_FORMAT)?.[1]
  if (block === undefined) throw new Error(`docs/internals/wire-format.md has no example "${name}"`)
  const digits = block.replace(/#.*$/gm, '').replace(/\s+/g, '')
  expect(digits).toMatch(/^([0-9a-f]{2})+$/)
  return Uint8Array.from(Buffer.from(digits, 'hex'))
}

/** The text under a heading, up to the next heading of any level. */
function section(heading: string, document = WIRE_FORMAT): string {
  const text = new RegExp(`^#+ ${heading}\n([\\s\\S]*?)(?=^#+ )`, 'm').exec(`${document}\n# end`)?.[1]
  if (text === undefined) throw new Error(`there is no section "${heading}"`)
  return text
}

/** Parses table rows of the form "| `number` | NAME | …" into a map from name to number. */
function numbers(text: string): Record<string, number> {
  const rows = text.matchAll(/^\| `(0x[0-9a-f]+|\d+)` \| ([A-Z][A-Z0-9_]*) \|/gm)
  return Object.fromEntries([...rows].map(([, number, name]) => [name, Number(number)]))
}

const toUpperSnakeCase = (name: string): string =>
  name.replace(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()
const withUpperSnakeKeys = (table: Readonly<Record<string, number>>): Record<string, number> =>
  Object.fromEntries(Object.entries(table).map(([name, number]) => [toUpperSnakeCase(name), number]))

/** Starts a single-node cluster, and opens a client stream to the node. */
function openStream(): { send(message: Uint8Array): Promise<Uint8Array[]> } {
  const time = new VirtualTime()
  const network = new LoopbackNetwork(time)
  const node = new NodeCore(
    { ...SINGLE_NODE, partitionCount: 4 },
    {
      clock: time,
      scheduler: time,
      random: new SeededRandom(1),
      log: silentLog,
      dialer: network.dialer(),
      uncompress: (stored) => stored,
    },
  )
  network.listen('node', node.accept)
  node.start()
  let received: Uint8Array[] = []
  const stream = network.dialer().open(
    'node',
    { service: 'cache' },
    {
      frame: (body) => received.push(body.slice()),
      drained: () => {},
      closed: (error) => {
        throw new Error(`the node closed the stream: ${error?.message}`)
      },
    },
  )
  return {
    async send(message) {
      received = []
      stream.send(message)
      await time.until(new Promise<void>((resolve) => time.after(5, resolve)))
      return received
    },
  }
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

it('the example HELLO decodes to the documented fields', () => {
  const r = new ByteReader(openFrame(example('hello')))
  expect(r.uint8()).toBe(FrameType.hello)
  expect(decodeHello(r)).toEqual({
    versionMin: 13,
    versionMax: 13,
    lane: 'operations',
    session: '0123456789abcdef',
    streamNumber: 1,
    clusterId: '',
    clientName: 'doc',
    token: '',
    timeoutMs: 2000,
  })
  expect(r.remaining).toBe(0)
})

it('a node answers the example requests with the example responses', async () => {
  const stream = openStream()
  const [welcome] = await stream.send(example('hello'))
  const r = new ByteReader(welcome as Uint8Array)
  expect(r.uint8()).toBe(FrameType.welcome)
  const { version, topology } = decodeWelcome(r)
  expect(version).toBe(13)
  expect(decodeTopology(topology).partitions).toHaveLength(4)
  for (const suffix of ['', '-full']) {
    const answers = await stream.send(example(`request${suffix}`))
    expect(answers.map(hex)).toEqual([hex(openFrame(example(`response${suffix}`)))])
  }
})

it('the full SET example decodes to the documented fields', () => {
  const r = new ByteReader(openFrame(example('request-full')), 1)
  expect([r.uint32(), r.uint32(), r.varint()]).toEqual([2, 3, 2])
  const op = new Operation()
  readOperation(r, op)
  expect(op).toMatchObject({
    opcode: Opcode.set,
    flags: Flag.ttl | (2 << 2) | (3 << 4) | Flag.tags,
    counter: 2,
    ttlMs: 60_000,
    conditionEpoch: 1,
    conditionSequence: 1,
    tagCount: 2,
    codec: Codec.msgpack,
  })
  expect(r.remaining).toBe(0)
})

it('the example topology is read and written back unchanged', () => {
  const bytes = example('topology')
  const topology = decodeTopology(bytes)
  expect(topology).toMatchObject({ clusterId: '00112233445566778899aabbccddeeff', epoch: 1 })
  expect(topology.regions).toMatchObject([
    { regionId: 0, name: 'default', policy: 'lru', durability: 'quorum', read: 'primary', minInSync: 1 },
  ])
  expect(hex(encodeTopology(topology, 'client'))).toBe(hex(bytes))
})

it('the LZ4 example decompresses to 2,000 letters', () => {
  const raw = decompress(new ByteReader(example('lz4')), 10_000)
  expect(Buffer.from(raw).toString()).toBe('a'.repeat(2000))
})

it('the example keys hash to the documented partitions', () => {
  const rows = [
    ...section('Which partition').matchAll(/^\| (\d+) \| `([^`]+)` \| `0x([0-9a-f]{8})` \| (\d+) \|$/gm),
  ]
  expect(rows.length).toBeGreaterThan(5)
  for (const [, region, key, hash, partition] of rows) {
    const bytes = Buffer.from(key as string)
    expect(partitionOf(bytes, 0, bytes.length, Number(region), 1024), key).toBe(Number(partition))
    expect(partitionOf(bytes, 0, bytes.length, Number(region), 2 ** 32), key).toBe(Number(`0x${hash}`))
  }
  expect(xxh32(Buffer.from('user:1'), 0, 6, 0)).toBe(0x7d366961)
})

it('the documented frame types, opcodes, statuses and codecs match the code', () => {
  const betweenNodes = REPLICATION.matchAll(/^([A-Z_]+) +:= type\((0x[0-9a-f]{2})\)/gm)
  expect({
    ...numbers(section('Frames')),
    ...Object.fromEntries([...betweenNodes].map(([, name, type]) => [name, Number(type)])),
  }).toEqual(withUpperSnakeKeys(FrameType))
  expect(numbers(section('Operations'))).toEqual(withUpperSnakeKeys(Opcode))
  const { error, ...statuses } = Status
  expect(numbers(section('Results'))).toEqual(withUpperSnakeKeys(statuses))
  expect(section('Results')).toContain(`\`0x${error.toString(16)}\` + n`)
  const { lz4, mask, ...codecs } = Codec
  expect(numbers(section('Values'))).toEqual(withUpperSnakeKeys(codecs))
  expect([lz4, mask]).toEqual([8, 7])
})

it('the documented error numbers match the code', () => {
  const errors = [...section('Errors').matchAll(/(\d+) ([A-Z_]+)/g)].map(([, wire, code]) => [
    code,
    Number(wire),
  ])
  expect(Object.fromEntries(errors)).toEqual(
    Object.fromEntries(Object.entries(ERROR_KINDS).map(([code, { wire }]) => [code, wire])),
  )
})

it('the documented flags, effects, rejections and limits match the code', () => {
  const flags = [...section('Flags').matchAll(/^\| `(0x[0-9a-f]{2})` \|/gm)].map(([, flag]) => Number(flag))
  expect(new Set(flags)).toEqual(new Set(Object.values(Flag)))
  const effects = [...section('Effects', LOG).matchAll(/`(\d+)` ([a-zA-Z]+)/g)]
  expect(Object.fromEntries(effects.map(([, number, name]) => [name, Number(number)]))).toEqual(EffectKind)
  const rejections =
    /rejected: 1 epoch, 2 gap, 3 value not staged, 4 memory full, 5 no role, 6 region not known yet/
  expect(section('Followers', LOG).replace(/\s+/g, ' ')).toMatch(rejections)
  expect(Object.values(Rejection)).toEqual([1, 2, 3, 4, 5, 6])
  for (const limit of [FRAME_BYTES_MAX, INLINE_VALUE_BYTES_MAX, TTL_MS_MAX]) {
    expect(WIRE_FORMAT).toContain(limit.toLocaleString('en'))
  }
})

/** Returns the numbers of the rules that a text defines, such as "R17". */
const rulesIn = (text: string): string[] =>
  [...text.matchAll(/\*\*(R\d+)(?:\.\*\*|\*\*\))/g)].map(([, rule = '']) => rule)
const RULES = rulesIn(REPLICATION)

/** Expands a list such as "R2–R4, R9" to single rule numbers. */
const expandRanges = (list: string): string[] =>
  [...list.matchAll(/R(\d+)(?:–R(\d+))?/g)].flatMap(([, first, last]) =>
    Array.from({ length: Number(last ?? first) - Number(first) + 1 }, (_, i) => `R${Number(first) + i}`),
  )

it('the replication overview lists each documentation page with the rules that the page defines', () => {
  const rows = section('Pages and rules', OVERVIEW).matchAll(/^\| \[.+\]\((.+)\) \| .+ \| (.+) \|$/gm)
  const listed = [...rows].map(([, page, list = '']) => [page, expandRanges(list).sort()])
  const defined = [...TOPICS].map(([page, text]) => [page, rulesIn(text).sort()])
  expect(Object.fromEntries(listed)).toEqual(Object.fromEntries(defined))
})

it('the documented replication rules have unique numbers, and rule-switch.ts cites only those numbers', () => {
  expect(RULES.length).toBeGreaterThan(40)
  expect(new Set(RULES).size).toBe(RULES.length)
  const source = read('src/kernel/rule-switch.ts')
  const switches = [...source.matchAll(/\(([RX]\d+(?:, R\d+)*)\)\.\s+\*\/\n {2}'([a-z-]+)'/g)]
  expect(switches.map(([, , name]) => name)).toEqual([...SWITCHES])
  const ofSites = [...read('docs/internals/features/sites.md').matchAll(/\*\*(X\d+)\./g)].map(
    ([, rule]) => rule,
  )
  for (const [, numbered] of switches)
    expect([...RULES, ...ofSites]).toEqual(expect.arrayContaining(numbered?.split(', ') ?? []))
})

it('the code cites only documentation sections and rules that exist', () => {
  const files = ['src', 'test', 'proto'].flatMap((folder) =>
    readdirSync(join(ROOT, folder), { recursive: true, encoding: 'utf8' })
      .filter((file) => /\.(ts|proto)$/.test(file))
      .map((file) => join(folder, file)),
  )
  const missing: string[] = []
  let citations = 0
  for (const file of files) {
    // Joins the lines of each comment, because a citation may continue on the next line.
    const text = read(file).replace(/\n *(?:\*|\/\/) ?/g, ' ')
    for (const [, page = '', cited] of text.matchAll(CITATION)) {
      const document = PAGES.get(page) ?? ''
      if (document === '') missing.push(`${file}: docs/internals/${page} does not exist`)
      for (const [what, heading] of (cited ?? '').matchAll(/"([^"]+)"|R\d+/g)) {
        citations++
        const exists =
          heading === undefined
            ? rulesIn(document).includes(what)
            : document.includes(`# ${heading.replace(/\s+/g, ' ')}\n`)
        if (!exists) missing.push(`${file}: docs/internals/${page} has no ${what}`)
      }
    }
  }
  expect(missing).toEqual([])
  expect(citations).toBeGreaterThan(20)
})
