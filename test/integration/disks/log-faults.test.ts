/** Tests that node processes keep running when their log cannot be written, and report how many lines were dropped. */

import { closeSync, openSync, readFileSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { GrpcDialer } from '../../../src/adapters/grpc/client/dialer.ts'
import { connect } from '../../../src/client/connect.ts'
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import { encodeHello } from '../../../src/wire/handshake.ts'
import { Launched, MAIN } from '../../harness/launch.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { ask } from '../../support/processes/commands.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { launchForTest } from '../../support/processes/launch-for-test.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 9210
const DROPPED = 'ringcache_log_lines_dropped_total'

const HELLO_FOR_ANOTHER_CLUSTER = encodeHello({
  versionMin: PROTOCOL_VERSION_MIN,
  versionMax: PROTOCOL_VERSION_MAX,
  lane: 'operations',
  session: '1'.repeat(16),
  streamNumber: 1,
  clusterId: 'f'.repeat(32),
  clientName: 'test',
  token: '',
  timeoutMs: 1000,
})

/**
 * Makes the node log `lines` lines, by opening that many streams that expect another cluster. Invalid frames would not
 * do, because the node summarizes those refusals in one line.
 */
async function causeLogLines(address: string, lines: number): Promise<void> {
  const dialer = new GrpcDialer()
  for (let i = 0; i < lines; i += 10) {
    const streams = Array.from(
      { length: 10 },
      () =>
        new Promise<void>((closed) => {
          const handler = { frame(): void {}, drained(): void {}, closed: () => closed() }
          dialer
            .open(address, { service: 'cache', connectTimeoutMs: 10_000 }, handler)
            .send(HELLO_FOR_ANOTHER_CLUSTER)
        }),
    )
    await Promise.all(streams)
  }
}

it('nodes that log to a full disk keep serving when another node dies', async () => {
  using cluster = configure(PORT, 3)
  const full = openSync('/dev/full', 'w')
  const nodes = [1, 2, 3].map((node) => launchForTest(cluster.start(node), ['ignore', full, full]))
  closeSync(full)
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  await cache.set('before', 1, { durability: 'all' })
  nodes[2]?.child.kill('SIGKILL')
  await nodes[2]?.ended
  for (let i = 0; i < 50; i++) await cache.set(`key-${i}`, i)
  expect(await cache.get('before')).toBe(1)
  expect(nodes.slice(0, 2).map(({ child }) => child.exitCode ?? child.signalCode)).toEqual([null, null])
  // Ask only the first two nodes, because the third node is dead.
  const shown = await ask(cluster.addresses.slice(0, 2), 'metrics', 'show')
  for (const node of ['node1', 'node2'])
    expect(shown.stdout).toMatch(new RegExp(`^${DROPPED}\\{node="${node}"\\} [1-9]`, 'm'))
})

it('a node whose output pipe is closed keeps serving, and shuts down cleanly', async () => {
  using cluster = configure(PORT + 3, 1)
  const node = launchForTest(cluster.start(1), ['ignore', 'pipe', 'pipe'])
  node.child.stdout?.destroy()
  node.child.stderr?.destroy()
  const [address = ''] = cluster.addresses
  await using cache = await connect({ ...PATIENT, nodes: [address] })
  await causeLogLines(address, 20)
  expect(await cache.increment('visits')).toBe(1)
  using observed = new ObservedNode(address)
  expect(await observed.figure(DROPPED)).toBeGreaterThan(20)
  node.child.kill('SIGTERM')
  expect(await node.ended).toEqual({ code: 0, signal: null })
})

it('a node keeps serving and shuts down cleanly even if the reader of its output pipe hangs', async () => {
  using cluster = configure(PORT + 4, 1)
  const node = launchForTest(cluster.start(1), ['ignore', 'pipe', 'ignore'])
  node.child.stdout?.pause()
  const [address = ''] = cluster.addresses
  await using cache = await connect({ ...PATIENT, nodes: [address] })
  // Log enough lines to fill the output buffer, which holds 64 KiB for a pipe and somewhat more for a socket.
  await causeLogLines(address, 1500)
  expect(await cache.increment('visits')).toBe(1)
  node.child.kill('SIGTERM')
  expect(await node.ended).toEqual({ code: 0, signal: null })
})

it('a node reports the number of dropped log lines once its log is writable again', async () => {
  using cluster = configure(PORT + 5, 1)
  const file = join(cluster.folder, 'node.log')
  const fd = openSync(file, 'a')
  // Limit the size of the log file. `ulimit -f` counts in blocks of 512 or 1024 bytes.
  const limit = ['sh', '-c', 'ulimit -f 2 && exec "$@"', 'sh']
  const node = launchForTest(cluster.start(1), ['ignore', fd, 'inherit'], limit)
  closeSync(fd)
  const [address = ''] = cluster.addresses
  await (await connect({ ...PATIENT, nodes: [address] })).close()
  await causeLogLines(address, 30)
  using observed = new ObservedNode(address)
  const dropped = (await observed.figure(DROPPED)) ?? 0
  expect(dropped).toBeGreaterThan(10)
  truncateSync(file)
  node.child.kill('SIGTERM')
  expect(await node.ended).toEqual({ code: 0, signal: null })
  const lines = readFileSync(file, 'utf8').split('\n').filter(Boolean)
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([
    { level: 'warn', node: 'node1', lines: dropped, msg: expect.stringContaining('lines are missing') },
    { msg: 'stopping' },
    { msg: 'stopped' },
  ])
})

it('a process terminates even if a write to its log hangs', async () => {
  using place = configure(PORT + 6, 1)
  const program = `
    import { execFileSync } from 'node:child_process'
    import { openSync } from 'node:fs'
    import { createSystemLog } from ${JSON.stringify(join(MAIN, '../../adapters/process/log.js'))}
    execFileSync('mkfifo', ['disk'])
    // Takes 64 KiB, and then holds whoever writes.
    const log = createSystemLog({ target: openSync('disk', 'r+') })
    for (let i = 0; i < 100; i++) log.info('x'.repeat(2000))
    await log.flushed(1500)
    process.exit(0)`
  const hanging = new Launched(process.execPath, ['--input-type=module', '--eval', program], {
    cwd: place.folder,
    stdio: 'inherit',
  })
  onTestFinished(async () => void (await hanging.end('SIGKILL')))
  expect(await hanging.ended).toEqual({ code: null, signal: 'SIGKILL' })
})
