/**
 * Measures the storage engine of one node: the time per operation, the memory per entry and the event-loop pauses. The
 * engine is compared with lru-cache, and its memory use also with Redis. The measurements run one at a time, each in a
 * fresh process.
 */

import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { cpus } from 'node:os'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { CommandLine } from '../test/harness/command-line.ts'
import type { Job, JobResult } from './engine/jobs.ts'
import { measureRedis, redisVersion } from './engine/redis.ts'
import { SUBJECT_NAMES } from './engine/subjects.ts'

const HELP = `npm run bench -- engine [--json FILE] [--quick] [--only speed|memory|pauses] [--subject NAME]
  --json FILE    write {"speed","memory","pauses","versions"}
  --quick        a tenth of the overwrites, and no redis
  --only KIND    one table only
  --subject NAME ringcache, lru-cache or redis only`

const MILLION = 1_000_000
/** The data sets of the memory measurement, each as the number of entries and the bytes per value. */
const FILLS = [
  [MILLION, 100],
  [1.1 * MILLION, 100],
  [MILLION, 1000],
] as const

type Row = Readonly<Record<string, string | number>>

const execute = promisify(execFile)
const child = fileURLToPath(new URL('engine/child.ts', import.meta.url))

export async function run(args: readonly string[]): Promise<number> {
  const given = new CommandLine(args, HELP)
  if (given.has('help')) {
    console.log(HELP)
    return 0
  }
  const only = given.text('only')
  const wanted = given.text('subject')
  const json = given.text('json')
  const subjects = SUBJECT_NAMES.filter((name) => wanted === undefined || wanted === name)
  const overwrites = (given.has('quick') ? 1 : 10) * MILLION
  const redis =
    given.has('quick') || (wanted !== undefined && wanted !== 'redis') ? undefined : redisVersion()
  const speed: Row[] = []
  const memory: Row[] = []
  const pauses: Row[] = []

  if (only === undefined || only === 'speed') {
    for (const subject of subjects) {
      speed.push({ subject, ...(await measure({ kind: 'speed', subject, entries: MILLION })) })
    }
    print('Nanoseconds per operation, 1,000,000 entries of 12 + 100 bytes, random keys', speed)
  }
  if (only === undefined || only === 'memory') {
    for (const [entries, valueBytes] of FILLS) {
      for (const subject of subjects) {
        const result = await measure({ kind: 'memory', subject, entries, valueBytes, overwrites })
        memory.push({ subject, entries, valueBytes, ...result })
      }
      if (redis !== undefined) {
        memory.push({
          subject: 'redis',
          entries,
          valueBytes,
          ...(await measureRedis(entries, valueBytes, overwrites)),
        })
      }
    }
    print(
      `Bytes of RSS per entry, fresh and after ${overwrites} overwrites of random sizes; milliseconds`,
      memory,
    )
  }
  if ((only === undefined || only === 'pauses') && subjects.includes('ringcache')) {
    pauses.push({ subject: 'ringcache', ...(await measure({ kind: 'pauses', entries: MILLION })) })
    print(
      'Longest pause of the event loop, milliseconds (Cpu: of which this process ran), 1,000,000 entries',
      pauses,
    )
  }
  if (json !== undefined) {
    const report = { speed, memory, pauses, versions: versionsOf(redis) }
    writeFileSync(json, `${JSON.stringify(report, undefined, 2)}\n`)
  }
  return 0
}

async function measure(job: Job): Promise<JobResult> {
  // `process.execArgv` is passed on, so that the child also gets the loader that runs TypeScript.
  const { stdout } = await execute(process.execPath, [
    ...process.execArgv,
    '--expose-gc',
    child,
    JSON.stringify(job),
  ])
  return JSON.parse(stdout) as JobResult
}

function print(title: string, rows: readonly Row[]): void {
  console.log(`\n${title}`)
  const columns = [...new Set(rows.flatMap((row) => Object.keys(row)))]
  const table = [columns, ...rows.map((row) => columns.map((column) => cell(row[column])))]
  const widths = columns.map((_, i) => Math.max(...table.map((row) => (row[i] as string).length)))
  for (const row of table) console.log(row.map((text, i) => text.padStart(widths[i] as number)).join('  '))
}

function cell(value: string | number | undefined): string {
  if (typeof value !== 'number') return value ?? '–'
  return Number.isInteger(value) ? String(value) : value.toFixed(value < 20 ? 1 : 0)
}

function versionsOf(redis: string | undefined): Readonly<Record<string, string>> {
  const manifest = readFileSync(new URL('../node_modules/lru-cache/package.json', import.meta.url), 'utf8')
  const { version } = JSON.parse(manifest) as { version: string }
  return {
    node: process.version,
    cpu: `${cpus()[0]?.model ?? 'unknown'} × ${cpus().length}`,
    'lru-cache': version,
    redis: redis ?? 'not measured',
  }
}
