/**
 * Kills nodes at random moments during backups and restores. Every backup that is listed as complete must be intact and
 * contain all acknowledged writes, and an interrupted restore must still finish. Set `RINGCACHE_KILLS=100` for more
 * kills.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { BackupListing } from '../../../src/backup/cluster-backups.ts'
import type { Verification } from '../../../src/backup/verify-run.ts'
import { connect } from '../../../src/client/connect.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { startCommand } from '../../harness/run-command.ts'
import { expectVaried, writeVaried } from '../../support/backup/varied-data.ts'
import { resultOf } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const PORT = 9440
const KILLS = Number(process.env['RINGCACHE_KILLS'] ?? 2)
const SEED = Number(process.env['RINGCACHE_SEED'] ?? 1)
const REGIONS = { sessions: {}, products: {} }

it(
  `backups and restores survive kill -9 of a node at ${KILLS} random moments (seed ${SEED})`,
  async () => {
    const random = new SeededRandom(SEED)
    const folder = folderForTest()
    const to = ['--to', folder]
    const more = {
      memory: { limit: '256mb' },
      replication: { partitions: 24, backlog: '32mb' },
      regions: REGIONS,
    }
    await using nodes = await startNodeProcesses(PORT, 3, more)
    const { addresses } = nodes
    await using cache = await connect({ ...PATIENT, nodes: addresses })
    const known = await writeVaried(cache, 400)
    const killRandomNode = async (): Promise<string> => {
      const id = `node${integerBetween(random, 1, 3)}`
      await sleep(integerBetween(random, 100, 2200))
      await nodes.kill(id)
      return id
    }
    for (let kill = 0; kill < KILLS; kill++) {
      const name = `kill-${kill}`
      const order = [...addresses.slice(kill % 3), ...addresses.slice(0, kill % 3)]
      if (kill % 2 === 0) {
        const create = startCommand(order, 'backup', 'create', name, '--rate', '2mb', ...to)
        const id = await killRandomNode()
        const found = await resultOf<BackupListing[]>(addresses, 'backup', 'list', ...to)
        for (const { name: one, state } of found) {
          expect(state).not.toBe('unusable')
          if (state === 'complete')
            expect(await resultOf<Verification>(addresses, 'backup', 'verify', one, ...to)).toMatchObject({
              isGood: true,
            })
        }
        nodes.start(id)
        expect(await create.ended).toMatchObject({ code: 0 })
        const verified = await resultOf<Verification>(addresses, 'backup', 'verify', name, ...to)
        expect(verified.isGood).toBe(true)
        expect(verified.entries).toBeGreaterThanOrEqual(known.length)
      } else {
        for (const region of ['default', 'sessions', 'products']) await cache.region(region).clear()
        const restore = startCommand(order, 'backup', 'restore', `kill-${kill - 1}`, '--rate', '2mb', ...to)
        nodes.start(await killRandomNode())
        expect(await restore.ended).toMatchObject({ code: 0 })
        await expectVaried(cache, known, 60_000)
        await resultOf(addresses, 'backup', 'delete', `kill-${kill - 1}`, ...to)
      }
    }
  },
  KILLS * 300_000,
)
