/**
 * Tests that every command that talks to a cluster works when the nodes are full and have the smallest `memory.limit`.
 * The nodes are separate processes, so that each node counts only its own memory. Each step depends on the earlier
 * steps.
 */

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createConnection } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { stringify } from 'yaml'
import type { Command } from '../../../src/cli/command.ts'
import { stopCluster } from '../../../src/cli/launcher/local-cluster.ts'
import { homeOf, NodeProcess } from '../../../src/cli/launcher/node-process.ts'
import { createProgram } from '../../../src/cli/program.ts'
import { type Cache, connect, StoreRefusal } from '../../../src/index.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { memoryStore } from '../../../src/testing/index.ts'
import { launchCommand, MAIN } from '../../harness/launch.ts'
import { launchScript } from '../../harness/processes.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { fillNodes } from '../../support/processes/full-nodes.ts'
import { PATIENT, PATIENT_COMMAND, PATIENT_REPLICATION } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

/**
 * One test step: a command line, paired with either the expected output or a function that runs and checks the command.
 * `DIR` in the line is replaced by the test's folder.
 */
type Step = readonly [line: string, check: RegExp | ((line: string) => Promise<unknown>)]

const PORTS = { eu: 24_070, us: 24_075, proxy: 24_076 }
const TOKEN = newToken(new SeededRandom(1))
const CLIENT = { ...PATIENT, nodes: [`127.0.0.1:${PORTS.eu}`], auth: { token: TOKEN } }
const FILLER_BYTES = 30_000
/** The commands that only write files, and so need no cluster. */
const OFFLINE = ['init', 'cert init', 'cert issue', 'cert rotate', 'token create']

const folder = folderForSuite()
const configOf = (site: string): string => join(folder, `${site}.yaml`)
const nodeOf = (nodeId: string): NodeProcess => new NodeProcess(homeOf(configOf('eu')), nodeId)
let eu: Cache
let us: Cache

async function startFull(site: 'eu' | 'us', count: number): Promise<Cache> {
  const nodes = Array.from({ length: count }, (_, at) => ({
    id: `node${at + 1}`,
    address: `127.0.0.1:${PORTS[site] + at}`,
    dataDir: `${site}/node${at + 1}`,
  }))
  const config = {
    name: site,
    nodes,
    memory: { limit: '128mb' },
    replication: { ...PATIENT_REPLICATION, partitions: 16 },
    regions: {
      default: {},
      filler: {},
      secrets: {},
      carts: { write: 'behind' },
      shared: { sites: { mode: 'copy' } },
    },
    snapshots: {},
    auth: { secret: 's'.repeat(32), tokens: [{ name: 'ops', hash: hashOfToken(TOKEN), roles: ['admin'] }] },
    maintenance: { tasks: [{ type: 'cleanup', olderThan: '7d', regions: ['filler'] }] },
    // The rate is so low that the backup job runs until it is cancelled.
    backup: { bytesPerSecond: '64kb', storage: { type: 'directory', path: join(folder, 'backups') } },
  }
  writeFileSync(configOf(site), stringify(config))
  await runAsProcess('up --detach', site)
  const cache = await connect({ ...CLIENT, nodes: nodes.map(({ address }) => address), compression: false })
  await fillNodes(cache.region('filler'), FILLER_BYTES)
  return cache
}

/** Writes entries until the nodes evict again, to fill any memory that the previous step has freed. */
async function refill(): Promise<void> {
  const filler = eu.region('filler')
  const { evictions } = await filler.stats()
  const write = () => filler.set(randomBytes(8).toString('hex'), new Uint8Array(FILLER_BYTES))
  while ((await filler.stats()).evictions < evictions + 16)
    await Promise.all(Array.from({ length: 32 }, write))
}

function wordsOf(line: string, site = 'eu'): string[] {
  const words = line.split(' ').map((word) => word.replace('DIR', folder).replace('DAILY', '0 3 * * *'))
  return [
    ...words,
    '--config',
    configOf(site),
    ...(/^(up|down|start|audit)/.test(line) ? [] : PATIENT_COMMAND),
  ]
}

async function run(line: string): Promise<string> {
  const { code, stdout, stderr } = await runCommand(wordsOf(line))
  expect(code, stdout + stderr).toBe(0)
  return stdout + stderr
}

async function runAsProcess(line: string, site?: string): Promise<void> {
  const { code, stderr } = await launchCommand(wordsOf(line, site)).ended
  expect(code, stderr).toBe(0)
}

/** Returns a step for a long-running command. The step starts the command, runs `check`, and then sends SIGTERM. */
function whileItRuns(check: (output: () => string) => Promise<unknown>): (line: string) => Promise<void> {
  return async (line) => {
    const command = launchScript([MAIN, ...wordsOf(line)])
    onTestFinished(async () => void (await command.end('SIGKILL')))
    await check(() => command.output)
    await command.end('SIGTERM')
    // Treat a missing exit code as success. A command that needs no cleanup does not handle SIGTERM, so the signal ends
    // it without an exit code.
    expect((await command.finished).code ?? 0, command.output).toBe(0)
  }
}

/** Returns a step that runs the command after the database of the region `carts` has refused one write. */
function withFailedWrite(printed: RegExp): (line: string) => Promise<void> {
  return async (line) => {
    await using cache = await connect(CLIENT)
    const store = memoryStore<number>()
    let isRefusing = true
    const write: typeof store.write = (...args) =>
      isRefusing ? Promise.reject(new StoreRefusal('refused')) : store.write(...args)
    const carts = cache.region<number>('carts', { store: { ...store, write }, flushInterval: '1d' })
    carts.on('storeError', () => {})
    await carts.set('cart', 1)
    await expect(carts.flush()).rejects.toThrow('store failed')
    isRefusing = false
    await carts.set('waiting', 1)
    expect(await run(line)).toMatch(printed)
    await carts.set('cart', 2)
  }
}

function withLock(printed: RegExp): (line: string) => Promise<void> {
  return async (line) => {
    const lock = await eu.lock('report', { ttl: '30s' })
    expect(await run(line)).toMatch(printed)
    await lock.release()
  }
}

const STEPS: readonly Step[] = [
  ['cluster safe --wait', /^safe/],
  ['status', /all keys are served/],
  ['health', /(serving.*){4}/s],
  ['cluster check', /^info/m],
  ['cluster verify', /no differences/],
  ['node list', /node4/],
  ['node info node1', /node1/],
  ['metrics show', /ringcache_node_serving/],
  ['slow', /OPERATION|no .*call/],
  ['client list', /ops/],

  ['key set user:1 42 --tag users', /was stored/],
  ['key get user:1', /^42/],
  ['key ttl user:1 2h', /expires in/],
  ['key list user:*', /user:1/],
  ['key explain user:1', /primary/],
  ['key hot', /PER MINUTE/],
  ['key big', /filler/],
  ['tag invalidate users', /1 tag invalidated/],
  ['key delete --match *7 --region filler --yes', /^[1-9]\d* entries deleted/],
  [
    'key reencrypt --region secrets --encryption-keys DIR/keys',
    async (line) => {
      await using cache = await connect({
        ...CLIENT,
        region: 'secrets',
        encryption: { keys: keysText('old') },
      })
      await cache.set('pin', 1)
      writeFileSync(join(folder, 'keys'), keysText('new', 'old'))
      expect(await run(line)).toMatch(/1 of 1 entry re-encrypted/)
    },
  ],
  ['lock list', withLock(/report/)],
  ['lock break report', withLock(/report/)],
  ['message publish news 1', /sent to 0/],
  [
    'message tail news',
    whileItRuns((output) =>
      expect.poll(() => run('message publish news 42').then(output), { interval: 250 }).toContain('42'),
    ),
  ],
  ['store pending --region carts', withFailedWrite(/1 pending write/)],
  ['store failed --region carts', withFailedWrite(/1 failed write/)],
  ['store retry --region carts --all', withFailedWrite(/1 write will be flushed/)],
  ['store drop --region carts --all --yes', withFailedWrite(/1 write dropped/)],
  ['region create pages --size 2mb', /pages/],
  ['region alter pages --size 4mb', /pages/],
  [
    `proxy --listen 127.0.0.1:${PORTS.proxy} --database 0=pages`,
    whileItRuns(async (output) => {
      await expect.poll(output).toContain('ready')
      const socket = createConnection(PORTS.proxy, '127.0.0.1')
      for (const request of [`AUTH ${TOKEN}`, 'SET page 1']) {
        socket.write(`${request}\r\n`)
        expect(String(await once(socket, 'data'))).toBe('+OK\r\n')
      }
      socket.destroy()
    }),
  ],
  ['region list', /pages/],
  ['region advise', /filler/],
  ['region clear pages --yes', /1 entry deleted/],
  ['region drop pages --yes', /pages/],

  ['backup create full --rate 1gb', /full/],
  ['backup list', /full/],
  ['backup show full', /filler/],
  ['backup verify full', /is intact/],
  ['backup export --region filler --file DIR/filler.jsonl', /entries of filler written/],
  ['backup restore full --overwrite', / 0 refused/],
  ['backup import --file DIR/filler.jsonl', /entries stored/],
  ['backup delete full', /was deleted/],
  ['backup schedule DAILY', /0 3 \*/],
  ['jobs list', /backup/],
  ['jobs run cleanup', /done/],
  ['jobs run backup --no-wait', /is running/],
  ['jobs cancel backup', /being cancelled/],
  ['jobs history cleanup', /done/],
  ['jobs schedule backup --never', /never/],
  ['jobs drop backup', /was dropped/],
  ['jobs apply', /already match/],
  [
    'cluster apply',
    async (line) => {
      const text = readFileSync(configOf('eu'), 'utf8')
      writeFileSync(configOf('eu'), text.replace('regions:', 'regions:\n  added: {}'))
      expect(await run(line)).toContain('added')
    },
  ],

  ['alert set cold --metric hitRatio --threshold 0.8', /cold/],
  ['alert list', /cold/],
  ['alert remove cold', /^(?!.*cold)/s],
  ['access allow cart:* --role web --may read,write', /read, write/],
  ['access deny cart:* --role web --may write', /read +cart/],
  ['access list', /cart:\*/],
  ['access test web read cart:1', /^yes/],
  ['auth revoke old-app', /is revoked/],
  ['auth revoked', /old-app/],
  ['auth restore old-app', /accepted again/],
  ['audit show', /old-app/],
  ['audit verify', /intact/],
  ['events tail --since 10m', /node\d/],
  ['cluster events', /node\d/],

  [`site add us 127.0.0.1:${PORTS.us} --as eu --source eu --yes`, /us is a site/],
  [
    'site sync',
    whileItRuns(async (output) => {
      await expect.poll(output).toContain('synchronizes')
      await eu.region('shared').set('greeting', 'hello')
      await expect.poll(() => us.region('shared').get('greeting')).toBe('hello')
    }),
  ],
  [
    'site warm us',
    (line) => whileItRuns(async () => expect(await run(line)).toMatch(/shared +1 +0/))('site sync'),
  ],
  ['site status', /shared +eu +us/],
  ['site promote us --yes', /us is the source/],
  ['site promote eu --yes', /eu is the source/],
  ['site remove us --yes', /no longer a site/],

  ['group create pair --nodes node1,node2 --factor 2', /pair/],
  ['group alter pair --nodes node2,node3 --wait', /pair/],
  ['group list', /pair/],
  ['node failover node1 node2', /is failed over/],
  ['node failback node1', /is primary of/],
  ['cluster pause', /paused/],
  ['node drain node4', /drained/],
  ['cluster cancel --yes', /paused/],
  ['cluster resume', /^(?!paused)/],
  ['node drain node4 --wait', /drained.* 0 +0 +0/],
  ['cluster rebalance --include-drained --wait', /^node4 +12 +12/m],
  ['cluster recover --accept-loss', /no partition needs/],
  [
    'node remove node4',
    async (line) => {
      await nodeOf('node4').kill()
      await expect.poll(() => run('node list'), { interval: 250 }).toMatch(/node4.*failed/)
      await run(line)
    },
  ],
  [
    'start --node node4',
    whileItRuns(async () => {
      await expect.poll(() => run('node list'), { interval: 250 }).toMatch(/node4.*alive/)
      await run('cluster rebalance --wait')
    }),
  ],
  ['up --detach', runAsProcess],
  [
    'down',
    async (line) => {
      const keys = Array.from({ length: 100 }, (_, at) => `kept:${at}`)
      await Promise.all(keys.map((key) => eu.set(key, key)))
      await runAsProcess(line)
      await runAsProcess('up --detach')
      expect(await eu.mget(keys)).toEqual(keys)
    },
  ],
  ['node decommission node4 --wait', /has left/],
  [
    'cluster recover --force --accept-loss',
    async (line) => {
      await run('cluster safe --wait')
      for (const nodeId of ['node2', 'node3', 'node4']) await nodeOf(nodeId).kill()
      await expect
        .poll(async () => (await runCommand(wordsOf('cluster check'))).stdout, { interval: 250 })
        .toContain('no majority')
      expect(await run(line)).toContain('is recovered')
      await run('key set kept 43')
    },
  ],
]

beforeAll(async () => {
  for (const name of ['RINGCACHE_TOKEN', 'RINGCACHE_SITE_US_TOKEN']) vi.stubEnv(name, TOKEN)
  eu = await startFull('eu', 4)
  us = await startFull('us', 1)
})
afterAll(async () => {
  await Promise.allSettled([eu?.close(), us?.close()])
  await Promise.all([stopCluster(configOf('eu')), stopCluster(configOf('us'))])
})

it('the list of test steps covers every command that needs a cluster', async () => {
  const namesOf = ({ commands, fullName }: Command): string[] =>
    commands.length === 0 ? [fullName.replace('ringcache ', '')] : commands.flatMap(namesOf)
  const hasStep = (name: string): boolean => STEPS.some(([line]) => `${line} `.startsWith(`${name} `))
  expect(namesOf(await createProgram()).filter((name) => !hasStep(name))).toEqual(OFFLINE)
})

it.each(STEPS)('%s works on nodes whose memory is full', async (line, check) => {
  await refill()
  if (check instanceof RegExp) expect(await run(line)).toMatch(check)
  else await check(line)
})
