import { expect, it } from 'vitest'
import { type LocalState, type StartingNode, untilStarted } from '../../../src/cli/launcher/start-wait.ts'
import type { StartObstacle } from '../../../src/kernel/start-obstacle.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

/** Runs `untilStarted` for one fake node, whose state and progress are functions of the elapsed seconds. */
async function waitFor(
  state: (seconds: number, probeMs: number) => LocalState,
  progress: (seconds: number) => number = () => 0,
  obstacle?: StartObstacle,
) {
  const time = new VirtualTime()
  const begunMs = time.monotonicMs()
  const seconds = (): number => Math.floor((time.monotonicMs() - begunMs) / 1000)
  const said = new Set<string>()
  const node: StartingNode = {
    id: 'node1',
    logFile: 'node1.log',
    state: async (probeMs) => state(seconds(), probeMs),
    progress: () => `${progress(seconds())}`,
    obstacle: () => obstacle,
  }
  const say = (line: string, causes: readonly string[]): void => void said.add([line, ...causes].join('\n'))
  const ended = untilStarted([node], { clock: time, scheduler: time, say })
    .catch((error: Error) => error.message)
    .then((end) => ({ end, minutes: Math.floor(seconds() / 60), said: [...said] }))
  await time.advance(20 * 60_000)
  return ended
}

it('the CLI prints no progress messages if a node starts quickly', async () => {
  expect(await waitFor((seconds) => (seconds < 2 ? 'starting' : 'serving'))).toMatchObject({
    end: 'serving',
    said: [],
  })
})

it('during a slow node start, the CLI prints each phase and waits until all partitions are available', async () => {
  const steps: LocalState[] = ['starting', 'waiting', 'joining', 'warming']
  expect(
    await waitFor(
      (seconds) => steps[Math.floor(seconds / 200)] ?? 'serving',
      (seconds) => Math.floor(seconds / 100),
    ),
  ).toEqual({
    end: 'serving',
    minutes: 13,
    said: [
      'waiting for node1 to listen',
      'waiting for node1 to reach a majority of the voters',
      'waiting for node1 to load any snapshots and join the cluster',
      'waiting for all partitions to serve',
    ],
  })
})

it('the CLI raises the timeout of its status probes if a starting node answers slowly', async () => {
  expect((await waitFor((_, probeMs) => (probeMs > 5000 ? 'serving' : 'starting'))).end).toBe('serving')
})

it.each([
  ['waiting', 2],
  ['joining', 15],
] as const)(
  'the CLI stops waiting for a node that is stuck in the state %s for %i minutes',
  async (state, minutes) => {
    expect(await waitFor(() => state)).toMatchObject({
      end: expect.stringMatching(/^Gave up waiting for node1 to .*\nnode1: node1.log$/),
      minutes,
    })
  },
)

it("the CLI prints a node's reason for not starting, both while waiting and in the final error", async () => {
  const cause = expect.stringContaining('node1: no connection to node2')
  expect(
    await waitFor(() => 'waiting', undefined, { kind: 'passing', reason: 'no connection to node2' }),
  ).toMatchObject({
    end: cause,
    said: [cause],
  })
})

it.each(['removed', 'refused', 'votes-lost'] as const)(
  'the CLI stops waiting at once if a node reports that it cannot start (reason: %s)',
  async (kind) => {
    expect(await waitFor(() => 'waiting', undefined, { kind, reason: 'why' })).toMatchObject({
      end: { id: 'node1', kind, reason: 'why' },
      said: [],
    })
  },
)
