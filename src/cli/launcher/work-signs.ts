/**
 * Detects from the outside whether another process is making progress, by its CPU time or its file writes. Each
 * indicator is a string that changes as the work proceeds.
 */

import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the CPU time of a process as text, or an empty string if the system does not report it. */
export function cpuTimeOf(pid: number): string {
  if (process.platform !== 'linux') return outputOf('ps', ['-o', 'time=', '-p', String(pid)])
  try {
    // Extract the fields `utime` and `stime` (see proc(5)). The program name is stripped first, because it may contain
    // spaces.
    return readFileSync(`/proc/${pid}/stat`, 'utf8')
      .replace(/^.*\) /s, '')
      .split(' ')
      .slice(11, 13)
      .join()
  } catch {
    return ''
  }
}

/** Returns a string that changes whenever a file in the folder is written. */
export function folderState(folder: string): string {
  try {
    return readdirSync(folder, { recursive: true, encoding: 'utf8' })
      .map((name) => statSync(join(folder, name), { throwIfNoEntry: false })?.mtimeMs)
      .join()
  } catch {
    return ''
  }
}

/** Runs a program and returns its standard output, or an empty string if the program is missing. */
export function outputOf(program: string, args: readonly string[]): string {
  return spawnSync(program, args, { encoding: 'utf8', windowsHide: true }).stdout?.trim() ?? ''
}
