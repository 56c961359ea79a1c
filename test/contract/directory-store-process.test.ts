/**
 * Tests the worker process that does the file I/O of a backup folder: when it starts and ends, and how its failures
 * affect callers.
 */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { DirectoryStore, type DirectoryStoreOptions } from '../../src/adapters/backup/directory-store.ts'
import { FolderWorker } from '../../src/adapters/backup/folder-worker.ts'
import type { HungFolderReport } from '../support/backup/hung-folder.ts'
import { hangFolder } from '../support/backup/hung-mount.ts'
import { useLongStepTimeouts } from '../support/backup/patient-steps.ts'
import { WAIT_MS_MAX } from '../support/runner/patience.ts'
import { folderForTest } from '../support/runner/temporary-folder.ts'
import { randomChunks, whole } from './backup-store.contract.ts'

const HUNG_FOLDER = fileURLToPath(new URL('../support/backup/hung-folder.ts', import.meta.url))
const MIB = 1024 * 1024

let folder: string
const stores: DirectoryStore[] = []
beforeEach(() => {
  folder = folderForTest()
})
afterEach(async () => {
  vi.unstubAllEnvs()
  for (const store of stores.splice(0)) await store.close()
})

async function open(options: Partial<DirectoryStoreOptions> = {}): Promise<DirectoryStore> {
  const store = await DirectoryStore.open({ path: folder, ...options })
  stores.push(store)
  return store
}

/** Returns the ids of the folder's worker processes, as listed in /proc. */
function processes(): number[] {
  const argumentsOf = (pid: string): string[] => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
    } catch {
      return []
    }
  }
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .filter((pid) => {
      const words = argumentsOf(pid)
      return (
        words.some((word) => word.includes('folder-program')) && words.some((word) => word.startsWith(folder))
      )
    })
    .map(Number)
}

const untilWorkersExit = (): Promise<void> => expect.poll(processes).toEqual([])

describe.skipIf(process.platform !== 'linux')('the store for a backup folder', () => {
  it.each([1, 4])(
    'blocks neither topology writes nor DNS look-ups when the folder hangs (thread pool size: %i)',
    async (threads) => {
      const { stdout } = await promisify(execFile)(process.execPath, [HUNG_FOLDER, folder], {
        env: { ...process.env, UV_THREADPOOL_SIZE: String(threads) },
        timeout: WAIT_MS_MAX,
        killSignal: 'SIGKILL',
      })
      expect(JSON.parse(stdout) as HungFolderReport).toEqual({
        givenUp: Array(6).fill('UNAVAILABLE'),
        ended: 0,
        written: true,
        address: '127.0.0.1',
      })
      await untilWorkersExit()
    },
  )

  it('leaves no worker process behind when the parent process exits, even after SIGKILL', async () => {
    const parent: ChildProcess = spawn(process.execPath, [HUNG_FOLDER, folder], {
      stdio: 'ignore',
    })
    const ended = new Promise((settle) => parent.once('exit', settle))
    await expect.poll(() => processes().length).toBeGreaterThan(0)
    parent.kill('SIGKILL')
    await ended
    await untilWorkersExit()
  })

  it('reports an error when its worker process is killed, and starts a new worker', async () => {
    const store = await open()
    const content = async function* (): AsyncIterable<Uint8Array> {
      yield* randomChunks(MIB)
      for (const pid of processes()) process.kill(pid, 'SIGKILL')
      yield* randomChunks(50 * MIB)
    }
    await expect(store.put('x', content())).rejects.toMatchObject({
      code: 'UNAVAILABLE',
      retryable: true,
      message: expect.stringContaining('ended (SIGKILL)'),
    })
    await store.put('x', randomChunks(10))
    expect(await whole(store.get('x'))).toHaveLength(10)
  })

  it('buffers only a bounded amount of content while its worker process is stopped', async () => {
    const endPatience = useLongStepTimeouts()
    onTestFinished(endPatience)
    const store = await open({ timeoutMs: 1500 })
    let taken = 0
    const content = async function* (): AsyncIterable<Uint8Array> {
      endPatience()
      for (const pid of processes()) process.kill(pid, 'SIGSTOP')
      for (; taken < 1000 * MIB; taken += MIB) yield new Uint8Array(MIB)
    }
    await expect(store.put('x', content())).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(taken).toBeLessThanOrEqual(2 * MIB)
  })

  it('ends its worker process when the store is idle or closed', async () => {
    const idle = await open({ worker: new FolderWorker(folder, { idleMs: 1 }) })
    await untilWorkersExit()
    await idle.put('x', randomChunks(10))
    expect(await whole(idle.get('x'))).toHaveLength(10)
    await untilWorkersExit()
    const busy = await open()
    expect(processes()).toHaveLength(1)
    await busy.close()
    await untilWorkersExit()
  })

  it('stops starting worker processes while several killed workers still hang', async ({ skip }) => {
    const release = hangFolder(folder) ?? skip('only root may mount a folder that hangs')
    try {
      const attempts = await Promise.allSettled(
        Array.from({ length: 8 }, () => open({ timeoutMs: 500, worker: new FolderWorker(folder) })),
      )
      expect(attempts.map(({ status }) => status)).toEqual(Array(8).fill('rejected'))
      await expect(open()).rejects.toMatchObject({
        code: 'UNAVAILABLE',
        message: expect.stringContaining('8 processes still hang'),
      })
    } finally {
      release()
    }
    const store = await vi.waitFor(() => open(), { timeout: WAIT_MS_MAX, interval: 100 })
    expect(await store.put('x', randomChunks(10))).toBe(10)
  })

  it('reuses a worker process that the caller supplies, and does not end that process on close()', async () => {
    const worker = new FolderWorker(folder, { idleMs: Number.POSITIVE_INFINITY })
    await worker.start()
    const present = processes()
    expect(present).toHaveLength(1)
    for (let round = 0; round < 3; round++) {
      const store = await open({ worker })
      await store.put('x', randomChunks(10))
      await store.close()
    }
    expect(processes()).toEqual(present)
    await worker.close()
    await untilWorkersExit()
  })

  it("starts its worker process without the parent's NODE_OPTIONS", async () => {
    vi.stubEnv('NODE_OPTIONS', '--require ./nowhere.cjs')
    const store = await open()
    expect(await store.put('x', randomChunks(10))).toBe(10)
  })
})
