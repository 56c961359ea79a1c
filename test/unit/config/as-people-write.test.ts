/**
 * Tests cluster.yaml with the encodings of different editors and with common hand-written syntax. Each file must give
 * either the expected configuration or an error that names the cause.
 */

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { Pair } from 'yaml'
import type { ClusterConfig } from '../../../src/config/cluster-config.ts'
import { loadClusterConfig, parseClusterConfig, resolveClusterConfig } from '../../../src/config/load.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const NODES = `nodes:
  - { id: a, address: '127.0.0.1:7401' }
  - { id: b, address: '127.0.0.1:7402' }
`
const MIB = 1024 ** 2
const SURROUNDINGS = {
  variables: { DATA: '/data', EMPTY: '', PORT: '7500', YAML: 'x, name: y' },
  home: '/users/me',
  memoryBytes: 2048 * MIB,
}

const parse = (text: string): ClusterConfig => parseClusterConfig(text, 'c.yaml', SURROUNDINGS)

/** Parses a configuration whose backup path is `written`, and returns the resolved path. */
const path = (written: string): string => {
  const storage = parse(`${NODES}backup:\n  storage:\n    type: directory\n    path: ${written}\n`).backup
    ?.storage
  if (storage?.type !== 'directory') throw new Error('not a folder')
  return storage.path
}

describe('a file saved by a text editor', () => {
  const text = `${NODES}# Größe €\nregions: { sessions: { ttl: 5m } }\n`
  let folder = ''
  beforeEach(() => {
    folder = folderForTest()
  })

  async function load(bytes: Uint8Array): Promise<ClusterConfig> {
    await writeFile(join(folder, 'c.yaml'), bytes)
    return loadClusterConfig(join(folder, 'c.yaml'), SURROUNDINGS)
  }

  it.each([
    ['UTF-8', Buffer.from(text)],
    ['UTF-8 with a byte-order mark', Buffer.from(`\ufeff${text}`)],
    ['UTF-16, little endian', Buffer.from(`\ufeff${text}`, 'utf16le')],
    ['UTF-16, big endian', Buffer.from(`\ufeff${text}`, 'utf16le').swap16()],
    ['Windows line endings (CRLF)', Buffer.from(text.replaceAll('\n', '\r\n'))],
    ['classic Mac line endings (CR)', Buffer.from(text.replaceAll('\n', '\r'))],
  ])('gives the same configuration regardless of its encoding: %s', async (_, bytes) => {
    expect(await load(bytes)).toEqual(await load(Buffer.from(text)))
  })

  it.each([
    ['Windows-1252', Buffer.from(`${NODES}# Größe`, 'latin1'), 'line 4 of c.yaml is not valid UTF-8'],
    ['UTF-16 without a byte-order mark', Buffer.from(text, 'utf16le'), 'line 1 of c.yaml contains NUL bytes'],
  ])('is refused with its line if it is in %s', async (_, bytes, said) => {
    await expect(load(bytes)).rejects.toThrow(said)
  })
})

it('a word from a fixed list may be written in any letter case', () => {
  const text = (write: (word: string) => string): string => `${NODES}tls: { clients: ${write('required')} }
insecure: '${write('false')}'
replication: { durability: ${write('quorum')} }
regions: { r: { policy: ${write('w-tinylfu')}, ttl: ${write('never')}, size: ${write('none')} } }
alerts: { rules: { cold: { metric: ${write('hitRatio')}, threshold: 0.1 } } }
access: [{ roles: [app], pattern: '*', permissions: [${write('read')}] }]`
  expect(parse(text((word) => word.toUpperCase()))).toEqual(parse(text((word) => word)))
})

describe('a character that was pasted into a valid file', () => {
  const text = `nodes:
  - id: a
    address: '127.0.0.1:7401'
  - { id: b, address: '127.0.0.1:7402' }
memory:
  limit: 1gb # for each node
regions:
  sessions:
    size: 64mb
    ttl: 30m
  pages: { ttl: 1h }`

  it.each([
    ['no-break space', '\u00a0'],
    ['tab', '\t'],
  ])('is harmless or is named by the error, wherever a %s replaces spaces', (name, character) => {
    const expected = parse(text)
    for (const { 0: spaces, index } of [...text.matchAll(/ /g), ...text.matchAll(/ {2,}/g)]) {
      const changed = text.slice(0, index) + character + text.slice(index + spaces.length)
      let config: ClusterConfig
      try {
        config = parse(changed)
      } catch (error) {
        expect.soft((error as Error).message, changed).toMatch(new RegExp(`\\b${name}\\b`))
        continue
      }
      expect(config).toEqual(expected)
    }
  })

  it.each([
    [`\`\`\`yaml\n${text}\n\`\`\`\n`, 1],
    [`${text}\n\`\`\`\n`, 12],
    [`~~~\n${text}\n~~~\n`, 1],
  ])('is named if it is the fence of a Markdown code block: case %#', (changed, line) => {
    expect(() => parse(changed)).toThrow(new RegExp(`^c.yaml:${line}:1: this line is a Markdown fence.*$`))
  })
})

it.each<[string, (i: number) => string]>([
  ['at most 1000', (i) => `r${i}: {}`],
  ['is not an option', (i) => `r${i}: { tll: 1m }`],
  ['at most 1000', (i) => `r${i}: { <<: *shared }`],
  ['must be unique', (i) => `r${i >> 1}: {}`],
])('the work of refusing a long file is linear in its length: %s, case %#', (said, region) => {
  // Count how often the key of a map entry is read, by the YAML library and by our code.
  let reads = 0
  Object.defineProperty(Pair.prototype, 'key', {
    configurable: true,
    get() {
      reads++
      return this.countedKey
    },
    set(key) {
      this.countedKey = key
    },
  })
  onTestFinished(() => void Reflect.deleteProperty(Pair.prototype, 'key'))
  const count = 1200
  const regions = Array.from({ length: count }, (_, i) => `  ${region(i)}\n`).join('')
  expect(() => parse(`${NODES}x-shared: &shared { ttl: 1m }\nregions:\n${regions}`)).toThrow(said)
  expect(reads).toBeGreaterThan(count)
  expect(reads).toBeLessThan(100 * count)
})

// biome-ignore-start lint/suspicious/noTemplateCurlyInString: the placeholders are variables in cluster.yaml
describe('an environment variable', () => {
  it.each([
    ['${DATA}/b', '/data/b'],
    ['"${DATA}/b"', '/data/b'],
    ['${NONE:-/other}/b', '/other/b'],
    ['${EMPTY:-/other}/b', '/other/b'],
    ['/a${EMPTY-/other}/b', '/a/b'],
    ['/a/$${DATA}', '/a/${DATA}'],
    ['/a/$DATA', '/a/$DATA'],
  ])('is resolved correctly in %s', (written, expected) => expect(path(written)).toBe(expected))

  it('may be part of a number or an address', () => {
    const config = parse(
      "nodes: [{ id: a, address: '127.0.0.1:${PORT}' }]\nreplication: { partitions: '${PORT}' }",
    )
    expect(config.nodes[0]?.port).toBe(7500)
    expect(config.replication.partitions).toBe(7500)
  })

  it('changes only a value, never the structure of the YAML document', () => {
    expect(path('/${YAML}')).toBe('/x, name: y')
  })

  it.each([
    ['NONE', 'the environment variable NONE is not set: set it, or add a default: ${NONE:-default}'],
    ['EMPTY', 'the environment variable EMPTY is empty: set it, or add a default: ${EMPTY:-default}'],
    ['1', '${1} is not a valid variable reference'],
  ])('causes an error if it is unset, empty or has an invalid name: %s', (name, said) => {
    expect(() => path(`/a/\${${name}}`)).toThrow(`c.yaml:7:11: ${said}`)
  })
})
// biome-ignore-end lint/suspicious/noTemplateCurlyInString: the placeholders are variables in cluster.yaml

it('the config parser expands a leading ~/ in a path to the home folder, and leaves any other ~ unchanged', () => {
  expect(path('~/b')).toBe('/users/me/b')
  expect(path('/a/~/b')).toBe('/a/~/b')
  expect(path('~b')).toBe('~b')
})

it("the config parser supports YAML merge keys, and lets a map's own options override merged options", () => {
  const { nodes } = parse(`x-common: &common { zone: z1, weight: 2 }
nodes:
  - { <<: *common, id: a, address: '127.0.0.1:7401' }
  - { <<: *common, id: b, address: '127.0.0.1:7402', weight: 3 }
`)
  expect(nodes.map(({ zone, weight }) => [zone, weight])).toEqual([
    ['z1', 2],
    ['z1', 3],
  ])
})

describe('a common YAML pitfall', () => {
  const SPACE = '\u00a0'
  it.each([
    [
      'a cron expression without quotes',
      'maintenance:\n  schedule: */5 * * * *\n  tasks: [{ type: compact }]',
      "5:13: * begins an alias in YAML; put it in quotes: '*/5 * * * *'",
    ],
    [
      'a cron expression with a comma between braces',
      'maintenance: { tasks: [{ type: compact, schedule: 0 3 * * 1,5 }] }',
      'maintenance.tasks[0].5 is not an option. If it belongs to the value before the comma, put that value in quotes.',
    ],
    [
      'a no-break space before an option',
      `regions:\n${SPACE}${SPACE}sessions: { ttl: 5m }`,
      '5:1: \\u00a0\\u00a0sessions is not an option. It contains a no-break space (U+00A0): write an ordinary space',
    ],
    [
      'a no-break space after a colon',
      `regions:\n  sessions:${SPACE}{ ttl: 5m }`,
      'It contains a no-break space (U+00A0): write an ordinary space',
    ],
    ['a tab', 'regions:\n\tsessions: { ttl: 5m }', '5:1: YAML must be indented with spaces'],
    [
      'a tab before the first entry of a list',
      'x-more:\n\t- id: c\n    zone: z\n  - id: d',
      '5:1: YAML must be indented with spaces',
    ],
    ['typographic quotes', 'name: “x”', 'a typographic quote'],
    [
      'an unknown eviction policy',
      'regions: { r: { policy: lfu } }',
      '4:25: regions.r.policy is "lfu"; allowed: lru, fifo, s3-fifo, w-tinylfu',
    ],
    ['a duration written as "5 min"', 'regions: { r: { ttl: 5 min } }', 'Write 5m'],
    ['an ambiguous number such as 10.000', 'regions: { r: { maxEntries: 10.000 } }', 'Write 10000 or 10'],
    [
      'a duration with a separator and no unit',
      "regions: { r: { ttl: '1,800' } }",
      'Write 1800s for seconds',
    ],
  ])('gets a specific error message: %s', (_, text, said) => {
    expect(() => parse(NODES + text)).toThrow(said)
  })
})

describe('a duration without a unit', () => {
  it.each([
    ['regions: { r: { ttl: 1800 } }', 1800],
    ["regions: { r: { ttl: '1800' } }", 1800],
    ['backup: { retention: 604_800 }', 604_800],
    ['maintenance: { tasks: [{ type: cleanup, olderThan: 86400 }] }', 86_400],
  ])('is refused in a file, with both spellings: %s', (text, number) => {
    expect(() => parse(NODES + text)).toThrow(
      `a duration needs a unit. Write ${number}s for seconds, or ${number}ms for milliseconds`,
    )
  })

  it('is refused with the only spelling that is in range', () => {
    expect(() => parse(`${NODES}limits: { timeoutMax: 30 }`)).toThrow(/Write 30s for seconds$/)
    expect(() => parse(`${NODES}limits: { timeoutMax: 1500 }`)).toThrow(/Write 1500ms for milliseconds$/)
  })

  it('is refused if it comes from an environment variable', () => {
    expect(() => parse(`${NODES}limits:\n  timeoutMax: \${PORT}`)).toThrow('a duration needs a unit')
  })

  it('is accepted if it is 0', () => {
    expect(parse(`${NODES}regions: { r: { ttl: 0 } }`)).toEqual(
      parse(`${NODES}regions: { r: { ttl: none } }`),
    )
  })

  it('is milliseconds in a configuration object', () => {
    const object = { nodes: [{ id: 'a', address: '127.0.0.1:7401' }], limits: { timeoutMax: 1500 } }
    expect(resolveClusterConfig(object).limits.timeoutMaxMs).toBe(1500)
  })
})

describe('suspicious configuration values', () => {
  it('a memory limit above the memory of the machine or container causes a warning', () => {
    expect(parse(`${NODES}memory: { limit: 2gb }`).warnings).toEqual([])
    expect(parse(`${NODES}memory: { limit: 3gb }`).warnings).toEqual([
      'c.yaml:4:18: memory.limit is 3072mb, but this machine or container has 2048mb: the system may kill the process before the limit is reached. Write 1536mb or less',
    ])
  })

  it.each(['0.0.0.0', '[::]'])(
    'the wildcard address %s causes a warning in a single-node cluster',
    (host) => {
      expect(parse(`insecure: true\nnodes: [{ id: a, address: '${host}:7401' }]`).warnings).toEqual([
        expect.stringContaining('insecure is true, and nodes listen on non-loopback addresses'),
        expect.stringContaining(
          'the node advertises this address, but clients on other machines cannot connect to it',
        ),
      ])
    },
  )

  it.each(['0.0.0.0', '[::]'])(
    'the wildcard address %s is refused in a cluster with several nodes',
    (host) => {
      const text = `insecure: true\n${NODES.replace('127.0.0.1:7401', `${host}:7401`)}`
      expect(() => parse(text)).toThrow(
        /^c\.yaml:3:23: nodes\[0\]\.address is ".*:7401", but clients and other nodes cannot connect to a wildcard address/,
      )
    },
  )
})
