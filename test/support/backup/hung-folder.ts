/**
 * A test process whose backup folder hangs, while its consensus database and DNS lookups must keep working. A named
 * pipe without a writer imitates a file on a hung file server, because opening the pipe blocks in the system call.
 *
 * The process prints a report as JSON, and exits while some calls still hang.
 */

import { execFileSync } from 'node:child_process'
import { lookup } from 'node:dns/promises'
import { join } from 'node:path'
import { DirectoryStore } from '../../../src/adapters/backup/directory-store.ts'
import { LevelStore } from '../../../src/adapters/level/level-store.ts'
import { useLongStepTimeouts } from './patient-steps.ts'

export interface HungFolderReport {
  /** The error codes of the calls that hung until their timeout. */
  readonly givenUp: readonly string[]
  /** How many of the calls that should still be hanging have ended. */
  readonly ended: number
  readonly written: boolean
  readonly address: string
}

/** The number of hanging calls, which exceeds the default size of libuv's thread pool. */
const CALLS = 6
const MAKE_PIPE = 'mkfifo'

const folder: string = process.argv[2] ?? ''
const path = join(folder, 'backups')
const register = await LevelStore.open(join(folder, 'register'), { timeoutMs: 10_000 })

const hangingCalls = (store: DirectoryStore): Promise<string>[] =>
  Array.from({ length: CALLS }, async (_, i) => {
    try {
      for await (const _piece of store.get(`hangs-${i}`));
      return 'none'
    } catch (error) {
      return (error as { code: string }).code
    }
  })

const endPatience = useLongStepTimeouts()
const hasty = await DirectoryStore.open({ path, timeoutMs: 1500 })
endPatience()
const patient = await DirectoryStore.open({ path })
for (let i = 0; i < CALLS; i++) execFileSync(MAKE_PIPE, [join(path, `hangs-${i}`)])

const givenUp = await Promise.all(hangingCalls(hasty))
let ended = 0
for (const call of hangingCalls(patient)) call.then(() => ended++, process.exit)
await register.write([{ key: 'slot', value: new Uint8Array(50) }], { sync: true })
const { address } = await lookup('localhost', { family: 4 })
const report: HungFolderReport = {
  givenUp,
  ended,
  written: (await register.get('slot')) !== undefined,
  address,
}
process.stdout.write(JSON.stringify(report), () => process.exit())
