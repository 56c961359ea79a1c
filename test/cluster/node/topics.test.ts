/**
 * Tests the checks of all topics of calls between nodes against samples of the JSON that this release and its
 * predecessor send. When a topic changes, keep the predecessor's sample and add the new form.
 */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { NodeCalls, type Topic } from '../../../src/control/node-calls.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { wrongField } from '../../../src/kernel/shapes.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { type Reports, topicOf } from '../../../src/node/dashboard/node-reports.ts'

const position = { partition: 3, epoch: 2, sequence: 900 }
const survivor = { nodeId: 'a', incarnation: 'i', diskId: '', address: 'a:1', zone: '', weight: 0.5 }
const survey = { node: survivor, hasMajority: false, copies: [null, [2, 900, 'memory'], [1, 0, 'later']] }
const plan = { epoch: 4, nonce: '0a1b2c3d', survivors: [survivor], heirs: [0, 0] }
const memory = { roomBytes: -1, heldBytes: 2, primaryBytes: 1 }
const fill = { regionId: 1, bytes: 9, entries: 1, isEvicting: true }
const difference = { partition: 3, nodeIds: ['a'], foundBy: 'digests' }
const alerts = { version: 1, firing: [{ name: 'memory', sinceMs: 1.5, message: 'full' }] }
const rates = { name: 'r', hits: 0.5, misses: 0, evictions: 0 }
const reading = { nodeId: 'a', memory: 0.5, replicationLag: 0, eventLoopLag: 0.01, regions: [rates] }
const link = { region: 'r', site: 's', lagMs: Infinity, imported: 0, gaps: 0, conflicts: 0, dropped: 0 }
const condition = { duplicates: [{ nodeId: 'b', addresses: ['b:1'] }], unheard: ['c'], unsteady: [] }
const cleanup = { beforeMs: 1.5, regions: ['r'], isDryRun: false }
const scan = { partition: 3, hash: 2 ** 32 - 1, seen: 9, removed: 1, skipped: 0 }
const compact = { threshold: 0.3, isDryRun: true }
const log = { deadBytesBefore: 5, deadBytes: 1, logBytesBefore: 9, logBytes: 5, isWorking: true }
const identity = { name: 'ada', roles: ['shop'], proof: 'token' }
const report = { report: 'summary', token: '', address: '127.0.0.1' }

/** The forms of the request and of the reply of each topic. The first form has only the required fields. */
const SAMPLES: Record<string, readonly [requests: object[], replies: object[]]> = {
  alerts: [
    [alerts],
    [
      { state: alerts, reading },
      { state: alerts, reading: { ...reading, memory: Number.NaN, sites: [link] } },
    ],
  ],
  'assumed-watermarks': [[{}], [{}]],
  'backlog-needs': [
    [{}],
    [
      { hasLaggingFollower: true },
      ...[null, 0.5].map((watchedAgoMs) => ({ hasLaggingFollower: false, watchedAgoMs })),
    ],
  ],
  cleanup: [[cleanup, { ...cleanup, state: scan }], [{ isDone: false, state: scan }]],
  compact: [[compact, { ...compact, state: log }], [{ isDone: true, state: log }]],
  condition: [
    [{ probe: true }],
    [
      condition,
      { ...condition, diskFailure: 'full', obstacle: 'alone', proxies: [{ host: 'h', commands: ['EVAL'] }] },
    ],
  ],
  copies: [
    [
      { from: 0, to: 4096 },
      { from: 0, to: 512, withStops: true },
    ],
    [
      {
        incarnation: 'i',
        copies: [position, { ...position, stoppedBy: { incarnation: 'h', members: ['j'] } }],
      },
    ],
  ],
  'copies.whole': [[{ copies: [{ ...position, partitionEpoch: 2 }] }], [{}]],
  dashboard: [
    [report, { ...report, report: 'history', afterMs: 0, regions: ['r'] }, { ...report, report: 'later' }],
    [{}],
  ],
  epoch: [[{}], [{ epoch: 0 }]],
  identify: [
    [{ token: '' }],
    [identity, { ...identity, proof: 'open' }, { ...identity, expiresAtMs: 1.5, credential: 'c' }],
  ],
  lastStop: [[{}], [{}, { incarnation: 'i', snapshotMs: 1 }]],
  'leases.recalled': [[{ partitions: [[3, 2]] }], [{}]],
  links: [[{}], [{ reached: ['i'] }]],
  memory: [[{}], [{ ...memory, regions: [fill, { ...fill, hashTag: 't' }] }]],
  progress: [[{ job: 'backup' }], [{}, { progress: { done: 1, total: 3, text: 'a' } }]],
  reach: [[{}], [{ isBusy: false }]],
  'reach.other': [[{ nodeId: 'a' }], [{ isReached: true }]],
  'recovery.check': [[{}], [{}]],
  'recovery.prepare': [[plan, { ...plan, settings: 'AA==' }], [{}]],
  'recovery.survey': [[{ epoch: 4, from: 0 }], [survey, { ...survey, settings: 'AA==' }]],
  'replicas.compare': [[{ nodeId: 'a' }], [{}]],
  'replicas.differences': [
    [{}],
    [{ differences: [difference, { ...difference, foundBy: 'later', keptNodeId: 'a' }] }],
  ],
  'replicas.verify': [
    [{ partition: 3, fromHash: 0 }],
    [{ nextHash: 0, entries: 9, replicas: 3, differing: ['a'] }],
  ],
  'snapshots.loading': [[{}], [{}]],
  'snapshots.offer': [[{ incarnation: 'i', partitions: [[3, 1024]] }], [{ taken: [3] }]],
  'snapshots.stopping': [
    [{}, { nodeId: 'a', incarnation: 'i', heirs: [[3, 1]] }],
    [{ isStopping: true, incarnation: 'i' }],
  ],
  subscribers: [[{ leads: [[3, 2]] }], [{ epochs: [1, -1] }]],
}

const load = { hits: 1, misses: 0, writes: 0, evictions: 0, p99Ms: 0.1, bytes: 9 }
const summary = {
  version: '1.5.0',
  load: { perSecond: 1, memoryBytes: 9, limitBytes: 99, pauseMs: 0 },
  regions: [{ name: 'r', entries: 1, load }],
  problems: [{ severity: 'warning', title: 't', advice: 'a', commands: [] }],
}
const families = [{ name: 'ringcache_site_lag_seconds', samples: [{ labels: { region: 'r' }, value: 1 }] }]
const key = { region: 'r', key: 'k', hidden: false }

/** The replies of the dashboard. */
const REPORTS: Record<keyof Reports, object[]> = {
  summary: [summary, { ...summary, url: 'http://a', families, backupCreatedMs: 0 }],
  history: [{ firstStep: 7, loads: [[[], [1, 0, 0, 0, Number.NaN, 9]]] }],
  hot: [{ nodeId: 'a', keys: [{ ...key, perMinute: 60 }] }],
  big: [{ nodeId: 'a', keys: [{ ...key, bytes: 9 }], searching: false, ageMs: 0 }],
  slow: [{ nodeId: 'a', calls: [{ ...key, cause: 'later' }] }],
  clients: [{ nodeId: 'a', clients: [{ id: 'c', perSecond: 1 }], total: 1 }],
  curves: [{ nodeId: 'a', curves: [{ region: 'r', gains: [0.5], limit: 'later' }] }],
  events: [{ events: [{ id: 1, kind: 'later', details: '' }] }],
}

const topics = new Map<string, Topic<unknown, unknown>>()

beforeAll(async () => {
  const serve = vi.spyOn(NodeCalls.prototype, 'serve')
  const dataDir = await mkdtemp(join(tmpdir(), 'ringcache-topics-'))
  try {
    const config = {
      nodes: [{ id: 'a', address: '127.0.0.1:22097', dataDir }],
      snapshots: { interval: '1m' },
    }
    await using node = await CacheNode.start({ config, nodeId: 'a', log: silentLog })
    await node.whenServing()
    for (const [topic] of serve.mock.calls) topics.set(topic.name, topic)
  } finally {
    serve.mockRestore()
    await rm(dataDir, { recursive: true })
  }
})

/** Returns the field that the shape refuses after the sample has been sent as JSON. */
function refused(shape: object | undefined, sample: object): string | undefined {
  return wrongField(shape ?? {}, JSON.parse(JSON.stringify(sample)))
}

const CASES = [
  ...Object.entries(SAMPLES).flatMap(([name, [requests, replies]]) => [
    { title: `request of ${name}`, samples: requests, shape: () => topics.get(name)?.request },
    { title: `reply to ${name}`, samples: replies, shape: () => topics.get(name)?.reply },
  ]),
  ...Object.entries(REPORTS).map(([name, samples]) => ({
    title: `dashboard report ${name}`,
    samples,
    shape: () => topicOf(name as keyof Reports).reply,
  })),
]

describe('the topics of calls between nodes', () => {
  it('all have samples', () => {
    expect([...topics.keys()].sort()).toEqual(Object.keys(SAMPLES).sort())
  })

  it.each(CASES)('accept the $title of both releases, also with unknown fields', ({ samples, shape }) => {
    for (const sample of samples) {
      expect(refused(shape(), sample)).toBeUndefined()
      expect(refused(shape(), { ...sample, later: [1] })).toBeUndefined()
    }
  })

  it.each(CASES)('refuse the $title if a field is missing or has another type', ({ samples, shape }) => {
    for (const field of Object.keys(samples[0] ?? {}))
      expect(refused(shape(), { ...samples[0], [field]: undefined })).toBe(field)
    const full = Object.assign({}, ...samples)
    // No node reads `snapshotMs` from a reply.
    for (const field of Object.keys(full).filter((name) => name !== 'snapshotMs'))
      expect(refused(shape(), { ...full, [field]: [[{}]] })).toBe(field)
  })

  it('refuse a recovery without survivors, and a pair with only one number', () => {
    expect(refused(topics.get('recovery.prepare')?.request, { ...plan, survivors: [] })).toBe('survivors')
    expect(refused(topics.get('subscribers')?.request, { leads: [[3]] })).toBe('leads')
  })
})
