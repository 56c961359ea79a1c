/** Golden samples of the log records that a stepwise `clear` writes. Feature level 8 adds these records. */

import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import {
  Effect,
  EffectKind,
  readEffect,
  writeClearStep,
  writeEffectStart,
  writeKey,
} from '../../../src/replication/log/effects.ts'
import type { Sample } from './golden-file.ts'

const RECORD_HEAD_BYTES = 10

export function clearSamples(): Sample[] {
  const prefix = Buffer.from('user:')
  const [begun, step] = [new ByteWriter(32), new ByteWriter(32)]
  writeEffectStart(begun, EffectKind.clearBegun, undefined, Number.NaN)
  writeKey(begun, 4, prefix, 0, prefix.length)
  writeClearStep(step, { regionId: 4, prefix, sequence: 299 }, 0x8000_0000, 2 ** 32)
  return [sampleOf('clearBegun', begun, [0, 0, 0]), sampleOf('clearStep', step, [299, 0x8000_0000, 2 ** 32])]
}

function sampleOf(kind: 'clearBegun' | 'clearStep', effect: ByteWriter, range: readonly number[]): Sample {
  const w = new ByteWriter(64)
  w.varint(0)
  w.varint(1)
  w.uint48(300)
  w.varint(1)
  w.blob(effect.toBytes())
  const read = (record: Uint8Array): unknown[] => {
    const one = new Effect()
    readEffect(new ByteReader(record, RECORD_HEAD_BYTES), one)
    const prefix = Buffer.from(record.subarray(one.keyStart, one.keyEnd)).toString()
    return [one.kind, one.regionId, prefix, one.clearSequence, one.fromHash, one.nextHash]
  }
  return { name: `log ${kind}`, bytes: w.toBytes(), read, value: [EffectKind[kind], 4, 'user:', ...range] }
}
