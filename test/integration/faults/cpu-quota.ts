/** Gives processes a tenth of a core each, as the CPU limit `100m` of a container does. */

import type { ChildProcess } from 'node:child_process'
import { existsSync, mkdirSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const PERIOD_MS = 100
const QUOTA_MS = 10
const CGROUPS = '/sys/fs/cgroup'

/**
 * Limits the process's CPU time until it exits. If no cgroup can be created, the process is throttled with SIGSTOP and
 * SIGCONT instead.
 */
export function limitToTenthOfCore(child: ChildProcess): void {
  try {
    limitByCgroup(child)
  } catch {
    limitBySignals(child)
  }
}

function limitByCgroup(child: ChildProcess): void {
  const isVersion2 = existsSync(join(CGROUPS, 'cgroup.controllers'))
  const folder = join(CGROUPS, isVersion2 ? '' : 'cpu', `ringcache-test-${child.pid}`)
  mkdirSync(folder)
  child.once('exit', () => rmdirSync(folder))
  // The flag `r+` makes the write fail, instead of creating a file, if the folder is not a cgroup.
  const set = (name: string, value: unknown): void =>
    writeFileSync(join(folder, name), String(value), { flag: 'r+' })
  if (isVersion2) set('cpu.max', `${QUOTA_MS * 1000} ${PERIOD_MS * 1000}`)
  else {
    set('cpu.cfs_period_us', PERIOD_MS * 1000)
    set('cpu.cfs_quota_us', QUOTA_MS * 1000)
  }
  set('cgroup.procs', child.pid)
}

function limitBySignals(child: ChildProcess): void {
  const periods = setInterval(() => {
    child.kill('SIGCONT')
    setTimeout(() => child.kill('SIGSTOP'), QUOTA_MS)
  }, PERIOD_MS)
  child.once('exit', () => clearInterval(periods))
}
