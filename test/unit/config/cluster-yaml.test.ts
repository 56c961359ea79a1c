/** Tests the valid contents of cluster.yaml, and the error message for each kind of mistake. */

import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { ClusterConfig } from '../../../src/config/cluster-config.ts'
import { loadClusterConfig, parseClusterConfig, resolveClusterConfig } from '../../../src/config/load.ts'
import { TTL_MS_MAX } from '../../../src/wire/operations.ts'
import { messageOf } from '../../support/clients/failures.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const NODES = `nodes:
  - { id: a, address: '127.0.0.1:7401' }
  - { id: b, address: '127.0.0.1:7402' }
  - { id: c, address: '127.0.0.1:7403' }
`

/** Parses `text`, which must be invalid, and returns the lines of the error message. */
function errorLinesOf(text: string): string[] {
  return messageOf('CONFIGURATION', () => parseClusterConfig(text, 'c.yaml')).split('\n')
}

function accepted(text: string): ClusterConfig {
  return parseClusterConfig(NODES + text, 'c.yaml')
}

describe('a valid cluster.yaml', () => {
  it.each([
    ['memory: { limit: 128mb }', 1000],
    ['memory: { limit: 4gb }', 16_384],
    ['memory: { limit: 64gb }', 50_000],
    ['memory: { limit: 4gb }\nlimits: { streams: 10 }', 10],
  ])('the setting %j results in a limit of %i streams', (text, streams) => {
    expect(accepted(text).limits.streamsMax).toBe(streams)
  })

  it('needs nothing but nodes; everything else has a default', () => {
    expect(accepted('')).toEqual({
      name: 'ringcache',
      isUnnamed: true,
      nodes: ['a', 'b', 'c'].map((id, i) => ({
        id,
        address: `127.0.0.1:740${i + 1}`,
        host: '127.0.0.1',
        port: 7401 + i,
        zone: 'default',
        weight: 1,
        dataDir: `data/${id}`,
      })),
      insecure: false,
      groups: [{ name: 'default', replicationFactor: 3, partitionCount: 1024 }],
      alerts: {
        rules: [
          { name: 'memory', threshold: 0.95, forMs: 30_000 },
          { name: 'evictionRate', threshold: 1000, forMs: 60_000 },
          { name: 'hitRatio', threshold: 0.5, forMs: 600_000 },
          { name: 'replicationLag', threshold: 0.5, forMs: 60_000 },
          { name: 'eventLoopLag', threshold: 0.25, forMs: 60_000 },
          { name: 'nodesDown', threshold: 0, forMs: 30_000 },
          { name: 'siteLag', threshold: 10, forMs: 30_000 },
          { name: 'siteGaps', threshold: 0, forMs: 0 },
          { name: 'siteConflicts', threshold: 1000, forMs: 300_000 },
          { name: 'siteDrops', threshold: 1000, forMs: 300_000 },
        ].map((rule) => ({ ...rule, metric: rule.name, region: '', isEnabled: true })),
      },
      peers: { secrets: [], isOptional: false },
      access: [],
      auth: { mode: 'required', tokens: [] },
      replication: {
        factor: 3,
        partitions: 1024,
        durability: 'quorum',
        read: 'primary',
        network: 'lan',
        replicaTimeoutMs: 1100,
        backlogBytes: 64 * 1024 ** 2,
        onMajorityLoss: 'serve',
      },
      memory: { limitBytes: 1024 ** 3, highWatermark: undefined },
      limits: {
        valueBytesMax: 16 * 1024 ** 2,
        keyBytesMax: 1024,
        streamsMax: 4096,
        creditBytes: 4 * 1024 ** 2,
        operationsMax: 16_384,
        timeoutMaxMs: 30_000,
      },
      regions: [
        {
          name: 'default',
          sizeBytes: 0,
          maxEntries: 0,
          ttlMs: 0,
          policy: 'lru',
          durability: 'quorum',
          read: 'primary',
          minInSync: 2,
          hasDefaultMinInSync: true,
        },
      ],
      jobs: [],
      log: { level: 'info' },
      warnings: [],
    })
  })

  it('the parser turns maintenance tasks into scheduled jobs', () => {
    const { jobs } = accepted(`
regions: { sessions: {} }
maintenance:
  schedule: '0 * * * *'
  timeZone: Europe/Berlin
  tasks:
    - { type: cleanup, olderThan: 7d, regions: [sessions] }
    - { type: compact, schedule: '@daily' }
    - { type: rebalance, name: level, threshold: 0.5 }
`)
    const timing = { timeZone: 'Europe/Berlin', timeLimitMs: 6 * 3_600_000, startWithinMs: 600_000 }
    expect(jobs).toEqual([
      {
        ...timing,
        name: 'cleanup',
        kind: 'cleanup',
        schedule: '0 * * * *',
        spec: '{"olderThanMs":604800000,"regions":["sessions"]}',
      },
      { ...timing, name: 'compact', kind: 'compact', schedule: '@daily', spec: '{"threshold":0.3}' },
      { ...timing, name: 'level', kind: 'rebalance', schedule: '0 * * * *', spec: '{"threshold":0.5}' },
    ])
  })

  it('the example file in the repository root is valid', () => {
    const root = resolve(import.meta.dirname, '../../..')
    const config = parseClusterConfig(readFileSync(join(root, 'cluster.yaml'), 'utf8'), 'cluster.yaml')
    expect(config.nodes.map(({ address }) => address)).toEqual([
      '127.0.0.1:7401',
      '127.0.0.1:7402',
      '127.0.0.1:7403',
    ])
    expect(config.regions.map(({ name }) => name)).toEqual(['default', 'sessions', 'products'])
  })

  it('may give durations and sizes with units', () => {
    const config = accepted(`
replication: { replicaTimeout: 250ms, backlog: 16777216 }
limits: { timeoutMax: 1500ms }
regions:
  sessions: { size: 64MB, ttl: 1.5h, maxEntries: none }
`)
    expect(config.replication.replicaTimeoutMs).toBe(250)
    expect(config.replication.backlogBytes).toBe(16 * 1024 ** 2)
    expect(config.limits.timeoutMaxMs).toBe(1500)
    expect(config.regions[1]).toMatchObject({ sizeBytes: 64 * 1024 ** 2, ttlMs: 5_400_000, maxEntries: 0 })
  })

  it('lets a region inherit omitted options from `replication`', () => {
    const config = accepted(`
replication: { durability: all, read: nearest, minInSync: 2 }
regions:
  own: { durability: one, read: replica, minInSync: 3 }
  inherits:
`)
    expect(config.regions[1]).toMatchObject({ durability: 'one', read: 'replica', minInSync: 3 })
    expect(config.regions[2]).toMatchObject({ durability: 'all', read: 'nearest', minInSync: 2 })
    expect(config.regions[0]).toMatchObject({ durability: 'all', read: 'nearest', minInSync: 2 })
  })

  it('accepts an eviction policy as a name or as a map with maxItems', () => {
    const config = accepted(`
regions:
  word: { policy: fifo, maxEntries: 7 }
  map: { policy: { type: fifo, maxItems: 10000 } }
  items: { policy: { maxItems: 5 } }
`)
    expect(config.regions.slice(1).map(({ policy, maxEntries }) => [policy, maxEntries])).toEqual([
      ['fifo', 7],
      ['fifo', 10_000],
      ['lru', 5],
    ])
  })

  it('the parser lists the default region first, whatever the order in the file', () => {
    const config = accepted('regions: { z: {}, default: { ttl: 1m }, a: {} }')
    expect(config.regions.map(({ name, ttlMs }) => [name, ttlMs])).toEqual([
      ['default', 60_000],
      ['z', 0],
      ['a', 0],
    ])
  })

  it('may contain a section whose lines are all commented out', () => {
    expect(accepted('memory:\n  # limit: 2gb\nregions:\nlog:\n').memory.limitBytes).toBe(1024 ** 3)
  })

  it('defaults the replication factor to the number of nodes, up to three', () => {
    const factor = (count: number): number => {
      const nodes = Array.from({ length: count }, (_, i) => ({
        id: `n${i}`,
        address: `127.0.0.1:${7401 + i}`,
      }))
      return resolveClusterConfig({ nodes }).replication.factor
    }
    expect([1, 2, 3, 5].map(factor)).toEqual([1, 2, 3, 3])
  })

  it('lets nodes without TLS listen on non-loopback addresses only with `insecure: true`', () => {
    const nodes = 'nodes: [{ id: a, address: "10.0.0.1:7401" }]\n'
    expect(parseClusterConfig(`${nodes}insecure: true`, 'c.yaml').nodes[0]?.host).toBe('10.0.0.1')
    expect(errorLinesOf(nodes)).toEqual([
      expect.stringMatching(/^c\.yaml:1:27: nodes\[0\]\.address is "10\.0\.0\.1:7401", but .*insecure: true/),
    ])
  })

  it("may set a time to live up to the protocol's maximum, but not above it", () => {
    const ttlMs = accepted('regions: { default: { ttl: 36525d } }').regions[0]?.ttlMs
    expect(ttlMs).toBe(TTL_MS_MAX)
    expect(errorLinesOf(`${NODES}regions: { default: { ttl: 36526d } }`)).toHaveLength(1)
  })

  it('may be JSON', () => {
    expect(
      parseClusterConfig('{"nodes":[{"id":"a","address":"[::1]:7401"}]}', 'c.json').nodes[0],
    ).toMatchObject({
      host: '::1',
      port: 7401,
    })
  })
})

describe('the error message for an invalid cluster configuration', () => {
  // Each case has a description, the YAML to append after the nodes, the expected line and column, and a part of the
  // expected message.
  const cases: readonly (readonly [string, string, string, string])[] = [
    [
      'a number out of range',
      'replication:\n  factor: 9',
      '6:11',
      'replication.factor is 9; allowed: an integer from 1 to 7',
    ],
    [
      'a fraction',
      'replication: { partitions: 1.5 }',
      '5:28',
      'replication.partitions is 1.5; allowed: an integer from 1 to 65536',
    ],
    [
      'a string instead of a number',
      'replication: { partitions: many }',
      '5:28',
      'replication.partitions is "many"; allowed: an integer from 1 to 65536',
    ],
    [
      'a value that is not one of the allowed choices',
      'replication: { durability: majority }',
      '5:28',
      'replication.durability is "majority"; allowed: one, quorum, all',
    ],
    [
      'a duration with an unknown unit',
      'replication: { replicaTimeout: 1sec }',
      '5:32',
      'replication.replicaTimeout is "1sec"; allowed: a duration from 50ms to 60s, such as 250ms, 30s, 5m, 1h, 7d',
    ],
    [
      'a negative duration',
      'limits:\n  timeoutMax: -1',
      '6:15',
      'limits.timeoutMax is -1; allowed: a duration from 1s to 10m, such as 250ms, 30s, 5m, 1h, 7d',
    ],
    [
      'a size above the maximum',
      'limits: { value: 65mb }',
      '5:18',
      'limits.value is "65mb"; allowed: a size from 1kb to 64mb, such as 512kb, 64mb, 2gb (a bare number is bytes)',
    ],
    [
      'NaN instead of a number',
      'memory: { highWatermark: .nan }',
      '5:26',
      'memory.highWatermark is NaN; allowed: a number from 0.5 to 0.99',
    ],
    ['an invalid boolean', 'insecure: yes', '5:11', 'insecure is "yes"; allowed: true or false'],
    ['a missing value', 'name:', '5:1', 'name is empty; allowed: 1 to 64 letters'],
    ['a number where a string belongs', 'name: 12', '5:7', "Put it in quotes: '12'"],
    [
      'a misspelt option',
      'replication:\n  durabilty: one',
      '6:3',
      'replication.durabilty is not an option. Did you mean durability? Allowed here: factor, partitions, durability, read, minInSync, network, replicaTimeout, backlog',
    ],
    [
      'an option with the wrong capitalization',
      'Memory: {}',
      '5:1',
      'Memory is not an option. Did you mean memory?',
    ],
    [
      'an unknown option that resembles no valid option',
      'cluster: {}',
      '5:1',
      'cluster is not an option. Allowed here: name, nodes, httpHosts, insecure, ',
    ],
    [
      'an unknown option of a region',
      'regions:\n  sessions:\n    tll: 1m',
      '7:5',
      'regions.sessions.tll is not an option. Did you mean ttl?',
    ],
    [
      'a list instead of a map',
      'memory: [1]',
      '5:9',
      'memory is a list; allowed: a map with limit, highWatermark',
    ],
    [
      'a scalar instead of a map',
      'regions: all',
      '5:10',
      'regions is "all"; allowed: a map of names to options',
    ],
    ['an unknown policy', 'regions: { r: { policy: lfu } }', '5:25', 'regions.r.policy'],
    [
      'a folder for backups without its path',
      'backup: { storage: { type: directory } }',
      '5:20',
      'backup.storage has the type directory, which needs a path',
    ],
    [
      'a bucket for backups with a path',
      'backup: { storage: { type: s3, bucket: b, path: /x } }',
      '5:49',
      'backup.storage.path is "/x", but the type is s3; remove this option',
    ],
    [
      'a password in an endpoint URL',
      "backup: { storage: { type: s3, bucket: b, endpoint: 'http://me:secret@host' } }",
      '5:53',
      'allowed: http:// or https:// and host:port',
    ],
    [
      'an unknown policy in a map',
      'regions: { r: { policy: { type: lfu } } }',
      '5:33',
      'regions.r.policy.type is "lfu"; allowed: lru, fifo, s3-fifo, w-tinylfu',
    ],
    [
      'both maxEntries and policy.maxItems',
      'regions: { r: { maxEntries: 5, policy: { maxItems: 6 } } }',
      '5:52',
      'regions.r.policy.maxItems is 6, but maxEntries is also set',
    ],
    [
      'an invalid region name',
      'regions: { "a b": {} }',
      '5:12',
      'regions.a b is not a valid region name; allowed: 1 to 64',
    ],
    ['a region named __proto__', 'regions: { __proto__: {} }', '5:12', '__proto__ is not allowed as a name'],
    [
      'a replication factor above the number of nodes',
      'replication: { factor: 4 }',
      '5:24',
      'is 4, but there are 3 nodes',
    ],
    [
      'minInSync above the replication factor',
      'replication: { factor: 2, minInSync: 3 }',
      '5:38',
      'is 3, but replication.factor is 2',
    ],
    [
      'minInSync of a region above the replication factor',
      'regions: { r: { minInSync: 4 } }',
      '5:28',
      'regions.r.minInSync is 4, but the replication factor is 3',
    ],
    ['a backlog smaller than the value size limit', 'replication: { backlog: 8mb }', '5:25', 'limits.value'],
    [
      'a backlog above half of the memory limit',
      'memory: { limit: 128mb }\nreplication: { backlog: 65mb }',
      '6:25',
      'replication.backlog is 68157440, but that is more than half',
    ],
    [
      'an invalid schedule',
      "maintenance:\n  schedule: '61 * * * *'\n  tasks: [{ type: compact }]",
      '6:13',
      'maintenance.schedule: "61 * * * *" is not a valid schedule (CronPattern: Invalid value for minute: 61); use a cron expression of five fields',
    ],
    [
      'a schedule of a task with too few fields',
      "maintenance: { tasks: [{ type: compact, schedule: '* * *' }] }",
      '5:51',
      'maintenance.tasks[0].schedule: "* * *" is not a valid schedule (it must have five or six fields)',
    ],
    [
      'an unknown time zone',
      'maintenance: { timeZone: Mars, tasks: [{ type: compact }] }',
      '5:26',
      'maintenance.timeZone is "Mars"; allowed: UTC, or a name of the IANA database such as Europe/Berlin',
    ],
    [
      'a cleanup task without olderThan',
      'maintenance: { tasks: [{ type: cleanup }] }',
      '5:24',
      'maintenance.tasks[0] is a cleanup task, which needs olderThan, such as 7d',
    ],
    [
      'an option that belongs to another task type',
      'maintenance: { tasks: [{ type: compact, olderThan: 7d }] }',
      '5:52',
      'a compact task has no such option',
    ],
    [
      'two tasks with the same name',
      'maintenance: { tasks: [{ type: compact }, { type: compact }] }',
      '5:51',
      'maintenance.tasks[1].name is "compact", but another job already has this name',
    ],
    [
      'a cleanup task for an unknown region',
      'maintenance: { tasks: [{ type: cleanup, olderThan: 7d, regions: [a] }] }',
      '5:65',
      'is "a", but no such region is defined',
    ],
    [
      'an unknown log level',
      'log: { level: trace }',
      '5:15',
      'log.level is "trace"; allowed: debug, info, warn',
    ],
  ]

  it.each(cases)('gives the line and column of the problem: %s', (_, text, where, said) => {
    const lines = errorLinesOf(NODES + text)
    expect(lines).toHaveLength(1)
    expect(lines[0]).toContain(said)
    expect(lines[0]).toMatch(new RegExp(`^c\\.yaml:${where}: `))
  })

  it('gives the list index of an invalid node', () => {
    expect(
      errorLinesOf('nodes:\n  - id: a\n    address: 127.0.0.1\n  - id: a b\n    address: 127.0.0.1:0'),
    ).toEqual([
      expect.stringMatching(/^c\.yaml:3:14: nodes\[0\]\.address is "127\.0\.0\.1"; allowed: host:port/),
      expect.stringMatching(/^c\.yaml:4:9: nodes\[1\]\.id is "a b"; allowed/),
      expect.stringMatching(/^c\.yaml:5:14: nodes\[1\]\.address is "127\.0\.0\.1:0"; allowed: host:port/),
    ])
  })

  it('points to the enclosing YAML map if an option is missing', () => {
    expect(errorLinesOf('nodes:\n  - id: a')).toEqual([
      expect.stringMatching(/^c\.yaml:2:5: nodes\[0\]\.address is missing; allowed: host:port/),
    ])
    expect(errorLinesOf('name: x')).toEqual([
      expect.stringMatching(/^c\.yaml:1:1: nodes is missing; allowed: a list/),
    ])
  })

  it('names the conflicting node if an id or address is used twice', () => {
    const text = NODES.replace('id: c', 'id: a').replace(':7403', ':7402')
    expect(errorLinesOf(text)).toEqual([
      expect.stringMatching(/^c\.yaml:4:11: nodes\[2\]\.id is "a", but nodes\[0\] already has this id/),
      expect.stringMatching(
        /^c\.yaml:4:23: nodes\[2\]\.address is "127\.0\.0\.1:7402", but nodes\[1\] already has/,
      ),
    ])
  })

  it.each([
    ['an empty file', '', 'c.yaml:1:1: nodes is missing'],
    ['only a comment', '# nothing\n', 'nodes is missing'],
    ['a list', '- a', 'c.yaml:1:1: the configuration is a list; allowed: a map with name, nodes'],
    [
      'no nodes',
      'nodes: []',
      'c.yaml:1:8: nodes is an empty list; allowed: a list with at least one entry (- …), at most 100',
    ],
    ['a duplicate key', 'name: a\nname: b\n', 'c.yaml:2:1: Map keys must be unique'],
    ['broken indentation', 'name: a\n  nodes: b\n', 'c.yaml:1:7: '],
    ['an unclosed quote', 'name: "a\n', 'c.yaml:'],
    ['two documents', 'name: a\n---\nname: b\n', 'c.yaml:2:'],
    ['an unknown tag', 'name: !!js/function a\n', 'c.yaml:1:7: Unresolved tag'],
    ['an unknown anchor', 'name: *nothing\n', 'c.yaml:1:7: '],
  ])('describes invalid YAML syntax or structure: %s', (_, text, said) => {
    expect(errorLinesOf(text).join('\n')).toContain(said)
  })

  it('reports YAML aliases that expand exponentially', () => {
    const bomb = ['a: &a [x, x, x, x, x, x, x, x, x, x]']
    for (const [previous, next] of ['ab', 'bc', 'cd', 'de', 'ef'].map((pair) => [pair[0], pair[1]])) {
      bomb.push(`${next}: &${next} [${Array(10).fill(`*${previous}`).join(', ')}]`)
    }
    expect(errorLinesOf(bomb.join('\n'))[0]).toMatch(/alias/i)
  })

  it('lists up to 20 problems at once', () => {
    expect(errorLinesOf(`${NODES}name: 1\nlog: { level: x }\nlimits: { key: 2kb }`)).toHaveLength(3)
    const many = Array.from({ length: 30 }, (_, i) => `  r${i}: { size: x }`).join('\n')
    const lines = errorLinesOf(`${NODES}regions:\n${many}`)
    expect(lines).toHaveLength(21)
    expect(lines[20]).toBe('… and 10 more')
  })

  it('has no line number if the configuration is given as an object', () => {
    expect(() => resolveClusterConfig({ nodes: [] }, 'options')).toThrow(
      /^options: nodes is an empty list; allowed/,
    )
  })
})

describe('loading a configuration file', () => {
  it('resolves relative data folders against the folder of the file', async () => {
    const folder = folderForTest()
    const file = join(folder, 'my.yaml')
    await writeFile(
      file,
      'nodes: [{ id: a, address: "127.0.0.1:1" }, { id: b, address: "127.0.0.1:2", dataDir: /var/b }]',
    )
    const config = await loadClusterConfig(file)
    expect(config.nodes.map(({ dataDir }) => dataDir)).toEqual([
      join(folder, 'data/a'),
      resolve(folder, '/var/b'),
    ])
  })

  it('reports the absolute path of a file that cannot be read', async () => {
    await expect(loadClusterConfig('no-such-folder/c.yaml')).rejects.toThrow(
      new RegExp(`^the configuration ${resolve('no-such-folder/c.yaml')} cannot be read`),
    )
  })
})

it('the configuration lets nodes share an HTTP address only if they run on different machines', () => {
  const file = (...hosts: string[]) =>
    `insecure: true\nnodes:\n${hosts.map((host, i) => `  - { id: n${i}, address: '${host}:740${i}', http: '127.0.0.1:7501' }\n`).join('')}`
  expect(parseClusterConfig(file('10.0.0.1', '10.0.0.2'), 'c.yaml').nodes).toHaveLength(2)
  for (const host of ['10.0.0.1', '127.0.0.1'])
    expect(errorLinesOf(file(host, host)).join()).toContain(
      'another `address`, `listen` or `http` has this port',
    )
})

describe('the address that a node listens on', () => {
  const file = (...nodes: string[]) =>
    `nodes:\n${nodes.map((node, i) => `  - { id: n${i}, ${node} }\n`).join('')}`

  it('containers may listen on the same address if they are mapped to different host ports', () => {
    const nodes = [7401, 7402].map(
      (port) => `address: '10.0.0.1:${port}', listen: '0.0.0.0:7401', http: '0.0.0.0:7501'`,
    )
    expect(parseClusterConfig(`insecure: true\n${file(...nodes)}`, 'c.yaml').nodes).toMatchObject([
      { address: '10.0.0.1:7401', listen: { text: '0.0.0.0:7401' } },
      { address: '10.0.0.1:7402', listen: { text: '0.0.0.0:7401' } },
    ])
  })

  it('a non-loopback address needs TLS or `insecure: true`, even if the advertised address is loopback', () => {
    const open = file("address: '127.0.0.1:7401', listen: '0.0.0.0:7401'")
    expect(errorLinesOf(open).join()).toMatch(/listen.*not a loopback address/)
    expect(parseClusterConfig(`insecure: true\n${open}`, 'c.yaml').warnings.join()).toContain('non-loopback')
  })

  it('must not be used by another node or by the HTTP server', () => {
    for (const nodes of [
      ["address: '127.0.0.1:1', listen: '127.0.0.1:2'", "address: '127.0.0.1:2'"],
      ["address: '127.0.0.1:1', listen: '127.0.0.1:2', http: '127.0.0.1:2'"],
    ])
      expect(errorLinesOf(file(...nodes)).join()).toContain('has this port')
  })
})
