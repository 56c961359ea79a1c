/**
 * Calls every method of the admin client with generated wrong arguments. Each call must either fail with
 * INVALID_ARGUMENT before changing anything, or send the same requests as the correct call that the user probably
 * intended.
 */

import { isDeepStrictEqual } from 'node:util'
import { expect, it, onTestFinished, vi } from 'vitest'
import { loadAdminService } from '../../../src/adapters/grpc/proto.ts'
import { Admin } from '../../../src/admin/admin.ts'
import { EveryNode } from '../../../src/admin/every-node.ts'
import { CacheError, invalidArgument } from '../../../src/kernel/errors.ts'
import { IgnoredArguments } from '../../../src/kernel/option-checks.ts'
import { handlingOf } from '../../../src/security/admin-calls.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { NO_SITES } from '../../../src/topology/sites.ts'
import type { AdminApi } from '../../../src/wire/services/admin.ts'
import {
  callMethod,
  isRecord,
  methodsOf,
  wrongArguments,
  wrongOptions,
} from '../../support/generators/wrong-arguments.ts'

const NAME = 'one'
const PROGRESS = { signal: new AbortController().signal, onProgress: () => {} }
const WAIT = { ...PROGRESS, wait: true }
const BACKUP = { ...PROGRESS, to: '/backups', rate: '1mb' }
const INSPECTION = { region: NAME, limit: 5 }
const EVENTS = { since: '1h', kinds: [], limit: 5 }
const JOB = {
  name: NAME,
  kind: 'backup',
  schedule: '',
  timeZone: '',
  timeLimitMs: 0,
  startWithinMs: 0,
  spec: '',
}

/**
 * The correct arguments of each method. Flags are set to false here, to check that a wrong value does not enable a
 * flag.
 */
const ROWS: Record<string, readonly unknown[]> = {
  getMetrics: [{ node: NAME }],
  getMetricFamilies: [{ node: NAME }],
  getHotKeys: [{ ...INSPECTION, threshold: 1, timeWindow: '30s' }],
  getBigKeys: [{ ...INSPECTION, threshold: '1kb' }],
  getSlowCalls: [INSPECTION],
  getClients: [{ limit: 5 }],
  checkSafe: [WAIT],
  verify: [PROGRESS],
  getEvents: [EVENTS],
  followEvents: [EVENTS],
  on: ['nodeDown', () => {}],
  getNode: [NAME],
  failoverNode: [NAME, NAME, WAIT],
  failbackNode: [NAME, WAIT],
  drainNode: [NAME, { ...WAIT, undo: false, force: false }],
  decommissionNode: [NAME, { undo: false, force: false }],
  removeNode: [NAME],
  rebalance: [{ ...WAIT, dryRun: false, includeDrained: false }],
  recover: [{ acceptLoss: true }],
  forceRecovery: [{ acceptLoss: true, dryRun: false }],
  'regions.advise': [NAME],
  'regions.get': [NAME],
  'regions.create': [NAME, { ttl: '1h', group: NAME }],
  'regions.alter': [NAME, { ttl: '1h' }],
  'regions.drop': [NAME, { force: false }],
  'groups.create': [NAME, { factor: 2, partitions: 4, nodes: [NAME] }],
  'groups.alter': [NAME, { factor: 2 }, WAIT],
  'backups.create': [NAME, { ...BACKUP, resume: false }],
  'backups.list': [BACKUP],
  'backups.show': [NAME, BACKUP],
  'backups.verify': [NAME, BACKUP],
  'backups.restore': [NAME, { regions: [NAME], prefix: 'p:', dryRun: false, skipDamaged: false }],
  'backups.delete': [NAME, BACKUP],
  'jobs.history': [NAME],
  'jobs.schedule': [NAME, { schedule: '0 3 * * *', timeZone: 'UTC' }],
  'jobs.start': [NAME, { dryRun: false }],
  'jobs.run': [NAME, { ...PROGRESS, dryRun: false }],
  'jobs.cancel': [NAME],
  'jobs.apply': [[JOB], { dryRun: false }],
  'jobs.drop': [NAME],
  'alerts.set': [NAME, { metric: 'hitRatio', threshold: '90%', for: '1m', region: NAME }],
  'alerts.remove': [NAME],
  'sites.change': [NAME, 1, NO_SITES],
  'sites.clear': [
    new (class {
      async clear() {}
    })(),
  ],
  'sites.renumber': [NAME, 1],
}
const WITHOUT_ARGUMENTS =
  `getDistribution getHealth getStatus check getNodes pauseRebalance resumeRebalance cancelRebalance
  close regions.list groups.list sites.list sites.status sites.emptied jobs.list alerts.list`.split(/\s+/)

/** The fields from which the fake node builds its reply to every admin call. */
const REPLY = {
  safe: true,
  nodeId: NAME,
  nodes: [{ nodeId: NAME, address: 'one:1', state: 'active' }],
  region: {},
  regions: [{ name: NAME }],
  progress: {},
  result: '{"refused":0}',
  jobs: [{ definition: JOB }],
  runs: [{ manual: true, outcome: 'done' }],
}
const service = loadAdminService()

/** Opens an admin client whose fake node records each request after a round trip through Protocol Buffers. */
function openAdmin() {
  const requests: { method: keyof AdminApi; request: object }[] = []
  const call = async (method: keyof AdminApi, given: object): Promise<object> => {
    const definition = service[method.replace(/^./, (letter) => letter.toUpperCase())]
    if (definition === undefined) throw invalidArgument(`there is no call ${method}`)
    requests.push({ method, request: definition.requestDeserialize(definition.requestSerialize(given)) })
    return definition.responseDeserialize(definition.responseSerialize(REPLY))
  }
  const time = new VirtualTime()
  const nodes = new EveryNode((address) => ({ address, call, close: () => {} }), ['one:1'], 5000)
  return { admin: new Admin({ nodes, clock: time, scheduler: time }), requests }
}

async function attempt(path: string, args: readonly unknown[]) {
  const { admin, requests } = openAdmin()
  const [method = '', part] = path.split('.').reverse()
  try {
    const result = await callMethod(part === undefined ? admin : Reflect.get(admin, part), method, args)
    await Object(result).next?.()
    return { requests, result: JSON.stringify(result) }
  } catch (error) {
    return { requests, error }
  }
}

it('every method of the admin client has a row or takes no arguments', () => {
  const { admin } = openAdmin()
  const paths = Object.entries(admin).flatMap(([name, part]) =>
    methodsOf(part).map((method) => `${name}.${method}`),
  )
  expect([...Object.keys(ROWS), ...WITHOUT_ARGUMENTS].sort()).toEqual([...methodsOf(admin), ...paths].sort())
})

it('every admin method either refuses a wrong argument or treats it like the intended argument', async () => {
  const warn = vi.spyOn(IgnoredArguments.prototype, 'warn').mockImplementation(() => {})
  onTestFinished(() => warn.mockRestore())
  const faults: string[] = []
  for (const [path, args] of Object.entries(ROWS)) {
    expect.soft((await attempt(path, args)).error, path).toBeUndefined()
    const last = args.at(-1)
    for (const { title, wrong, meanings, args: wrongArgs } of [
      ...wrongArguments(args),
      ...wrongOptions(args, isRecord(last) && !Object.is(last, NO_SITES) ? last : {}),
    ]) {
      // Skip the case if the method accepted a number as the wrong argument. This is not a bug, because a number may
      // serve as a name or enable a flag.
      if (
        (typeof wrong === 'number' || typeof wrong === 'bigint') &&
        (await attempt(path, wrongArgs)).error === undefined
      )
        continue
      const outcome = await attempt(path, wrongArgs)
      const { error, requests } = outcome
      const hasOnlyAsked = requests.every(({ method, request }) => handlingOf(method, request).isQuestion)
      if (error instanceof CacheError && error.code === 'INVALID_ARGUMENT' && hasOnlyAsked) continue
      let isMeant = false
      if (error === undefined && !(wrong instanceof Promise))
        for (const meant of meanings) isMeant ||= isDeepStrictEqual(outcome, await attempt(path, meant))
      if (!isMeant) faults.push(`${path}: ${title}: ${error ?? 'succeeded'}`)
    }
  }
  expect(faults.join('\n')).toBe('')
})
