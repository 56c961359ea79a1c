/**
 * Reads the anonymous (not file-backed) memory of this process and its children on Linux. Only anonymous memory can
 * push a container over its limit, because the kernel can always drop file-backed pages.
 */

import type { ChildProcess } from 'node:child_process'
import { closeSync, openSync, readSync } from 'node:fs'
import { noteAllocated } from '../system/allocated-bytes.ts'

/**
 * The minimum memory that is counted for a child process. A new Node.js process grows to this size faster than the
 * periodic measurements would notice.
 */
const CHILD_BYTES_MIN = 10 * 1024 * 1024
const FIELDS = /RssAnon:\s+(\d+).*VmSwap:\s+(\d+)/s

const children = new Set<number>()
const status = Buffer.allocUnsafeSlow(8192)

/** Includes the child in `residentBytes` until it exits. */
export function countChild(child: ChildProcess): void {
  const { pid } = child
  if (pid === undefined) return
  children.add(pid)
  child.once('exit', () => children.delete(pid))
  noteAllocated(CHILD_BYTES_MIN)
}

/** Returns undefined if the system does not report the memory, or the process has run out of file descriptors. */
export function residentBytes(): number | undefined {
  let bytes = bytesOf('self')
  if (bytes === undefined) return undefined
  for (const pid of children) bytes += Math.max(CHILD_BYTES_MIN, bytesOf(pid) ?? 0)
  return bytes
}

/** Returns undefined if the process has run out of file descriptors, because Node.js opens a file for this on Linux. */
export function memoryUsage(): NodeJS.MemoryUsage | undefined {
  try {
    return process.memoryUsage()
  } catch {
    return undefined
  }
}

function bytesOf(pid: number | 'self'): number | undefined {
  let file: number | undefined
  try {
    file = openSync(`/proc/${pid}/status`, 'r')
    const fields = FIELDS.exec(status.toString('latin1', 0, readSync(file, status)))
    return fields === null ? undefined : 1024 * (Number(fields[1]) + Number(fields[2]))
  } catch {
    return undefined
  } finally {
    if (file !== undefined) closeSync(file)
  }
}
