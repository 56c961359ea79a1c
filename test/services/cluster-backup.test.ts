/**
 * Tests backups of a cluster of real processes on a real S3 server, both directly and through a proxy that injects
 * faults.
 */

import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import type { BackupManifest } from '../../src/backup/backup-manifest.ts'
import type { BackupListing } from '../../src/backup/cluster-backups.ts'
import type { RestoreReport } from '../../src/backup/restore-run.ts'
import type { Verification } from '../../src/backup/verify-run.ts'
import { connect } from '../../src/client/connect.ts'
import { startNodeProcesses } from '../harness/node-processes.ts'
import { startCommand } from '../harness/run-command.ts'
import { isolateAws, routeAwsTo } from '../support/backup/aws-environment.ts'
import {
  BUCKET,
  FaultyS3,
  S3_KEY,
  S3_SECRET,
  type S3Fault,
  type S3Server,
  s3ServerInstalled,
  startS3Server,
} from '../support/backup/s3-server.ts'
import { expectVaried, REGIONS, writeVaried } from '../support/backup/varied-data.ts'
import { ask, resultOf } from '../support/processes/commands.ts'
import { PATIENT, until } from '../support/runner/patience.ts'

const PORT = 9480
const FAST = {
  memory: { limit: '256mb' },
  replication: { partitions: 24, backlog: '32mb' },
  regions: REGIONS,
}

function storage(endpoint: string, prefix: string): object {
  return { backup: { storage: { type: 's3', bucket: BUCKET, prefix, region: 'us-east-1', endpoint } } }
}

describe.skipIf(!s3ServerInstalled)('cluster backups in S3', () => {
  let server: S3Server
  beforeAll(async () => {
    server = await startS3Server()
  })
  // Set the AWS environment variables here, because the node processes inherit them.
  beforeEach(() => {
    isolateAws(S3_KEY, S3_SECRET)
    routeAwsTo(server.endpoint)
  })
  afterAll(() => server?.stop())

  it('a backup can be restored into another cluster even if some S3 requests fail', async () => {
    let fault: (method: string, number: number, path: string) => S3Fault = () => 'none'
    const proxy = new FaultyS3(server.endpoint, (...request) => fault(...request))
    const endpoint = await proxy.listen()
    try {
      const place = storage(endpoint, 'daily/')
      await using three = await startNodeProcesses(PORT, 3, { ...FAST, ...place })
      await using from = await connect({ ...PATIENT, nodes: three.addresses })
      const known = await writeVaried(from, 800)
      const faults: readonly S3Fault[] = ['error-500', 'slow-down-503', 'cut', 'cut-answer']
      fault = (_method, number) => (number % 4 === 1 ? (faults[(number >> 2) % 4] as S3Fault) : 'none')
      const made = await resultOf<BackupManifest>(three.addresses, 'backup', 'create', 'monday')
      expect(made.entries).toBeGreaterThanOrEqual(known.length)
      const verified = await resultOf<Verification>(three.addresses, 'backup', 'verify', 'monday')
      expect(verified).toMatchObject({ isGood: true, entries: made.entries })
      expect(proxy.requests).toBeGreaterThan(20)

      // The second cluster has no backup storage configured, and gets the location from the command line.
      await using two = await startNodeProcesses(PORT + 10, 2, {
        ...FAST,
        replication: { partitions: 5, backlog: '32mb' },
      })
      await using into = await connect({ ...PATIENT, nodes: two.addresses })
      const to = ['--to', `s3://${BUCKET}/daily?endpoint=${endpoint}`]
      const report = await resultOf<RestoreReport>(two.addresses, 'backup', 'restore', 'monday', ...to)
      expect(report).toMatchObject({ kept: 0, refused: 0, damaged: [] })
      await expectVaried(into, known)

      // If every S3 request fails, the backup ends with a clear error and the cluster keeps serving.
      fault = () => 'error-500'
      const failed = await ask(three.addresses, 'backup', 'create', 'tuesday')
      expect([failed.code, failed.stderr]).toEqual([2, expect.stringContaining('after 5 tries')])
      fault = (method, _number, path) => (method === 'PUT' && path.includes('.data') ? 'error-500' : 'none')
      const late = await ask(three.addresses, 'backup', 'create', 'tuesday')
      expect([late.code, late.stderr]).toEqual([
        2,
        expect.stringMatching(/node\d: writing s3:.*after 5 tries/),
      ])
      expect(await from.get('default:a:3')).toBeDefined()
      fault = () => 'none'
      const listed = await resultOf<BackupListing[]>(three.addresses, 'backup', 'list')
      expect(listed.map(({ name, state }) => [name, state])).toEqual([
        ['tuesday', 'incomplete'],
        ['monday', 'complete'],
      ])
      await resultOf(three.addresses, 'backup', 'create', 'tuesday', '--resume')
      await resultOf(three.addresses, 'backup', 'delete', 'monday')
      const left = await resultOf<BackupListing[]>(three.addresses, 'backup', 'list')
      expect(left.map(({ name, state }) => [name, state])).toEqual([['tuesday', 'complete']])
    } finally {
      await proxy.close()
    }
  })

  it('a backup times out if the S3 server hangs, and the cluster keeps serving', async () => {
    let hangs = false
    let hungUploads = 0
    const proxy = new FaultyS3(server.endpoint, (method, _number, path) => {
      if (!hangs || method !== 'PUT' || !path.includes('.data')) return 'none'
      hungUploads++
      return 'hang'
    })
    const endpoint = await proxy.listen()
    try {
      const place = storage(endpoint, 'hang/')
      await using nodes = await startNodeProcesses(PORT + 20, 1, { ...FAST, ...place })
      await using cache = await connect({ ...PATIENT, nodes: nodes.addresses })
      await writeVaried(cache, 100)
      hangs = true
      const create = startCommand(nodes.addresses, 'backup', 'create', 'x')
      let writes = 0
      let isOver = false
      const load = (async () => {
        for (let i = 0; !isOver; i++) {
          await cache.set(`busy:${i % 100}`, i)
          if (hungUploads > 0) writes++
          await new Promise((resolve) => setTimeout(resolve, 5))
        }
      })()
      // Wait until each of the 100 keys has been written while the backup hangs.
      await until(() => writes > 100)
      expect(create.child.exitCode).toBeNull()
      const { code, stderr } = await create.ended
      isOver = true
      await load
      expect([code, stderr]).toEqual([2, expect.stringContaining('made no progress for')])
    } finally {
      await proxy.close()
    }
  })

  it('a backup fails with a clear error if the credentials are wrong or missing', async () => {
    const place = storage(server.endpoint, 'wrong/')
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'not-the-secret')
    await using nodes = await startNodeProcesses(PORT + 30, 1, { ...FAST, ...place })
    const { code, stderr } = await ask(nodes.addresses, 'backup', 'create', 'x')
    expect([code, stderr]).toEqual([3, expect.stringContaining('the credentials are refused')])
    expect(stderr).not.toContain('not-the-secret')
    for (const name of ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY']) vi.stubEnv(name, undefined)
    await using bare = await startNodeProcesses(PORT + 35, 1, { ...FAST, ...place })
    const missing = await ask(bare.addresses, 'backup', 'list')
    expect([missing.code, missing.stderr]).toEqual([1, expect.stringContaining('AWS_ACCESS_KEY_ID')])
  })
})
