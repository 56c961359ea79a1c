/**
 * Mounts a FUSE file system that accepts requests and never answers them, like a hung file server. A process that waits
 * for it cannot even be killed. Mounting requires root.
 */

import { spawnSync } from 'node:child_process'
import { openSync, read, writeSync } from 'node:fs'

/** The message sizes of the kernel's FUSE protocol (include/uapi/linux/fuse.h). */
const REQUEST_BYTES_MAX = 1024 * 1024 + 4096
const INIT_ANSWER_BYTES = 80

/** @returns a function that unmounts the folder, or undefined if the folder cannot be mounted */
export function hangFolder(folder: string): (() => void) | undefined {
  let device: number
  try {
    device = openSync('/dev/fuse', 'r+')
  } catch {
    return undefined
  }
  const options = 'fd=3,rootmode=40000,user_id=0,group_id=0'
  const mount = spawnSync('mount', ['-i', '-t', 'fuse', '-o', options, 'hung', folder], {
    stdio: ['ignore', 'ignore', 'ignore', device],
  })
  if (mount.status !== 0) return undefined
  const request = Buffer.alloc(REQUEST_BYTES_MAX)
  let isFirst = true
  const next = (): void =>
    read(device, request, 0, request.length, null, (error) => {
      // A read error means that the file system was unmounted.
      if (error !== null) return
      if (isFirst) {
        // Answer the kernel's INIT request, because the kernel sends no other requests until then.
        const answer = Buffer.alloc(INIT_ANSWER_BYTES)
        answer.writeUInt32LE(INIT_ANSWER_BYTES, 0)
        request.copy(answer, 8, 8, 16)
        answer.writeUInt32LE(7, 16)
        answer.writeUInt32LE(31, 20)
        answer.writeUInt32LE(4096, 36)
        writeSync(device, answer)
        isFirst = false
      }
      next()
    })
  next()
  return () => void spawnSync('umount', ['-f', '-l', folder])
}
