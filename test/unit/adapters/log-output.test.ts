/** Tests writing log lines to a file when the disk is full or writes hang. */

import { execFileSync } from 'node:child_process'
import { closeSync, openSync, read, type write } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { FileOutput, WAITING_BYTES_MAX } from '../../../src/adapters/process/log-output.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

type Written = (error: NodeJS.ErrnoException | null, bytes: number) => void

/** A fake disk on which the test controls when each write completes and how many bytes fit. */
class Disk {
  text = ''
  roomBytes = Number.POSITIVE_INFINITY
  /** The writes that have begun but not completed. */
  readonly pending: (() => void)[] = []

  readonly write = ((...[, bytes, from, length, , done]: [number, Buffer, number, number, null, Written]) => {
    this.pending.push(() => {
      const written = Math.min(length, this.roomBytes)
      this.roomBytes -= written
      this.text += bytes.toString('utf8', from, from + written)
      if (written > 0) done(null, written)
      else done(Object.assign(new Error('no space left on device'), { code: 'ENOSPC' }), 0)
    })
  }) as unknown as typeof write

  /** Completes all pending writes, including the writes that their callbacks start. */
  run(): void {
    for (let next = this.pending.shift(); next !== undefined; next = this.pending.shift()) next()
  }
}

describe('a log that writes to a file', () => {
  let disk: Disk
  let output: FileOutput
  let dropped: number
  let exitListeners: number

  beforeEach(() => {
    exitListeners = process.listenerCount('exit')
    disk = new Disk()
    dropped = 0
    const gap = (lines: number): string => `(${lines} missing)\n`
    output = new FileOutput(
      -1,
      {
        gap,
        dropped: (lines) => {
          dropped += lines
        },
      },
      disk.write,
    )
  })
  afterEach(() => {
    disk.roomBytes = Number.POSITIVE_INFINITY
    disk.run()
    expect(process.listenerCount('exit')).toBe(exitListeners)
  })

  it('keeps lines in order when they arrive during a write', () => {
    for (const line of ['a\n', 'b\n', 'c\n']) output.write(line)
    expect(disk.pending).toHaveLength(1)
    disk.run()
    output.write('d\n')
    disk.run()
    expect(disk.text).toBe('a\nb\nc\nd\n')
    expect(dropped).toBe(0)
  })

  it('drops lines while the disk is full, and logs how many it dropped once there is space', () => {
    disk.roomBytes = 0
    for (let i = 0; i < 5; i++) {
      output.write(`lost ${i}\n`)
      disk.run()
      expect(dropped).toBe(i + 1)
    }
    disk.roomBytes = Number.POSITIVE_INFINITY
    output.write('back\n')
    output.write('again\n')
    disk.run()
    expect(disk.text).toBe('(5 missing)\nback\nagain\n')
    expect(dropped).toBe(5)
  })

  it('starts a new line after a line that was cut off', () => {
    disk.roomBytes = 10
    output.write('whole\n')
    disk.run()
    output.write('cut off\n')
    output.write('lost\n')
    disk.run()
    expect(disk.text).toBe('whole\ncut ')
    expect(dropped).toBe(2)
    // Leave room only for the line feed that ends the cut-off line. The notice about the dropped lines does not fit
    // yet.
    disk.roomBytes = 1
    output.write('lost, too\n')
    disk.run()
    expect(dropped).toBe(3)
    disk.roomBytes = Number.POSITIVE_INFINITY
    output.write('back\n')
    disk.run()
    expect(disk.text).toBe('whole\ncut \n(3 missing)\nback\n')
  })

  it('buffers a limited number of bytes until a hung write completes', () => {
    const line = `${'x'.repeat(999)}\n`
    const fits = Math.floor(WAITING_BYTES_MAX / line.length)
    for (let i = 0; i < fits + 7; i++) output.write(line)
    expect(disk.pending).toHaveLength(1)
    expect(dropped).toBe(7)
    disk.run()
    output.write('back\n')
    disk.run()
    expect(disk.text).toBe(`${line.repeat(fits)}(7 missing)\nback\n`)
  })
})

// Skip these tests on Windows, which has no named pipes (FIFOs).
describe.skipIf(process.platform === 'win32')('a log that writes to a blocked pipe', () => {
  let folder: string
  beforeEach(() => {
    folder = folderForTest()
  })

  it('does not block the process', async () => {
    const path = join(folder, 'pipe')
    execFileSync('sh', ['-c', 'mkfifo "$0"', path])
    const fd = openSync(path, 'r+')
    let dropped = 0
    const output = new FileOutput(fd, {
      gap: (lines) => `(${lines} missing)\n`,
      dropped: (lines) => {
        dropped += lines
      },
    })
    const line = `${'x'.repeat(999)}\n`
    const lines = 2000
    for (let i = 0; i < lines; i++) output.write(line)
    await output.flushed(50)
    expect(dropped).toBeGreaterThan(lines / 3)
    output.write('back\n')
    const readSome = promisify(read)
    const bytes = Buffer.alloc(65_536)
    let text = ''
    while (!text.endsWith('back\n')) {
      const { bytesRead } = await readSome(fd, bytes, 0, bytes.length, null)
      text += bytes.toString('utf8', 0, bytesRead)
    }
    expect(text.match(/x\n/g)).toHaveLength(lines - dropped)
    expect(text).toContain(`x\n(${dropped} missing)\nback\n`)
    closeSync(fd)
  })
})
