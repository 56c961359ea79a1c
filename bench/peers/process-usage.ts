/**
 * Reads the CPU time, write count and memory of processes from Linux's /proc (proc(5)). The values are zero on other
 * systems and for processes that have exited.
 */

import { readFileSync } from 'node:fs'
import { cpus } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

/** /proc counts in ticks of 1/100 s on every Linux that Node.js runs on. */
const TICK_US = 10_000

/** Returns the total user and system CPU time of the processes, in microseconds. */
export function cpuUsOf(pids: readonly number[]): number {
  let ticks = 0
  for (const pid of pids) {
    const stat = read(`/proc/${pid}/stat`)
    // The second field is the command in parentheses and may contain any character; utime and stime are fields 14 and
    // 15.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    ticks += Number(fields[11] ?? 0) + Number(fields[12] ?? 0)
  }
  return ticks * TICK_US
}

/**
 * Returns the total number of writes by the processes to files and sockets. On loopback, these system calls are most of
 * a message's cost in the kernel.
 */
export function writesOf(pids: readonly number[]): number {
  let writes = 0
  for (const pid of pids) writes += Number(/^syscw: (\d+)$/m.exec(read(`/proc/${pid}/io`))?.[1] ?? 0)
  return writes
}

export function rssBytesOf(pid: number): number {
  return Number(/^VmRSS:\s+(\d+) kB/m.exec(read(`/proc/${pid}/status`))?.[1] ?? 0) * 1024
}

/** Returns the anonymous memory of the processes, which leaves out the code that they share. */
export function anonymousBytesOf(pids: readonly number[]): number {
  let kilobytes = 0
  for (const pid of pids)
    kilobytes += Number(/^RssAnon:\s+(\d+) kB/m.exec(read(`/proc/${pid}/status`))?.[1] ?? 0)
  return kilobytes * 1024
}

/** The number of busy cores on this machine, measured for `ms`. */
export async function busyCores(ms: number): Promise<number> {
  const before = cpuMs()
  await sleep(ms)
  const after = cpuMs()
  const total = after.total - before.total
  return total === 0 ? 0 : (cpus().length * (total - (after.idle - before.idle))) / total
}

/**
 * Measures the machine's load for `ms`, and prints a warning if other processes keep more than `coresMax` cores busy.
 */
export async function warnIfBusy(ms = 1000, coresMax = 0.25): Promise<void> {
  const busy = await busyCores(ms)
  if (busy > coresMax)
    console.log(
      `other processes keep ${busy.toFixed(1)} of ${cpus().length} cores busy: figures will be lower`,
    )
}

function cpuMs(): { total: number; idle: number } {
  let total = 0
  let idle = 0
  for (const { times } of cpus()) {
    total += times.user + times.nice + times.sys + times.idle + times.irq
    idle += times.idle
  }
  return { total, idle }
}

function read(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
