/**
 * The fuzz target for whole backups, as a restore reads them. An input is the concatenation of the objects of one
 * backup. Checksums are recomputed after each mutation, so that the input gets past the checksum verification.
 */

import { crc32 } from 'node:zlib'
import { BackupReader } from '../../../src/backup/backup-reader.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { immediateCompression } from '../../../src/snapshot/compression.ts'
import { Pace } from '../../../src/snapshot/pace.ts'
import type { EntrySink } from '../../../src/snapshot/partition-reader.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { MemoryStore } from '../../support/backup/memory-store.ts'
import { bytesOf, readGolden } from '../../unit/golden/golden-file.ts'
import { join } from '../mutations.ts'
import { type Target, target } from '../target.ts'

const NAME = 'monday'
const PART = 'node1-9c10bd432953af40'
const NAMES = [`parts/${PART}.json`, 'manifest.json', `parts/${PART}.data`] as const
const IN_MANIFEST = `("name":"${PART}","bytes":)\\d+(,"crc":)\\d+`
const CRC_LINE_BYTES = 9

/** Concatenates the objects, each preceded by its length as a 32-bit integer. */
function joined(objects: readonly Uint8Array[]): Uint8Array {
  return join(...objects.flatMap((bytes) => [new Uint8Array(Uint32Array.of(bytes.length).buffer), bytes]))
}

function splitObjects(input: Uint8Array): Uint8Array[] {
  const objects: Uint8Array[] = []
  for (let at = 0; objects.length < NAMES.length;) {
    const bytes =
      input.length >= at + 4 ? new DataView(input.buffer, input.byteOffset + at).getUint32(0, true) : 0
    objects.push(input.slice(at + 4, at + 4 + bytes))
    at += 4 + bytes
  }
  return objects
}

function withChecksumLine(text: string): Uint8Array {
  const body = Buffer.from(text)
  return new Uint8Array(Buffer.concat([Buffer.from(`${crc32(body).toString(16).padStart(8, '0')}\n`), body]))
}

/**
 * Recomputes the checksums of a mutated backup, including the part's checksum and size that are recorded in the
 * manifest.
 */
function seal(input: Uint8Array): Uint8Array {
  const [part, manifest, data] = splitObjects(input) as [Uint8Array, Uint8Array, Uint8Array]
  const textOf = (object: Uint8Array): string => Buffer.from(object.subarray(CRC_LINE_BYTES)).toString()
  const partText = textOf(part)
  const manifestText = textOf(manifest).replace(
    new RegExp(IN_MANIFEST),
    (_, bytes: string, crc: string) => `${bytes}${data.length}${crc}${crc32(partText)}`,
  )
  return joined([withChecksumLine(partText), withChecksumLine(manifestText), data])
}

const NO_TIME = { monotonicMs: () => 0, wallMs: () => 0 }
const AT_ONCE = Object.assign(new VirtualTime(), { nextTurn: setImmediate, endOfTurn: setImmediate })

function samples(): Uint8Array[] {
  const released = readGolden('released-backup.txt')
  const objects = NAMES.map((name) => {
    const line = [...released].find(([key]) => key.endsWith(name))?.[1]
    return bytesOf(line ?? '') ?? new Uint8Array(0)
  })
  return [joined(objects)]
}

export const backups: Target = target({
  name: 'backups',
  samples,
  seal,
  refusals: ['DATA_LOSS', 'VERSION_MISMATCH', 'INVALID_ARGUMENT'],
  read: async (input) => {
    const store = new MemoryStore()
    for (const [at, object] of splitObjects(input).entries())
      store.objects.set(`${NAME}/${NAMES[at]}`, object)
    const reader = await BackupReader.open(NAME, {
      store,
      compression: immediateCompression,
      pace: new Pace(new WorkScheduler(NO_TIME, AT_ONCE)),
    })
    let entries = 0
    const sink: EntrySink = {
      small: () => void entries++,
      large: async (_, pieces) => {
        for await (const _piece of pieces) entries++
      },
    }
    await reader.each(
      async (_, read) => void (await read(sink)),
      () => {},
    )
    return entries
  },
})
