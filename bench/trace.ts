/**
 * Reads request traces. A file `NAME.keys.gz` contains gzipped little-endian uint32 key ids, one id per request. Keys
 * are numbered from 0.
 */

import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'

export function readTrace(file: string): Uint32Array {
  const bytes = gunzipSync(readFileSync(file))
  const keys = new Uint32Array(bytes.length / 4)
  for (let i = 0; i < keys.length; i++) keys[i] = bytes.readUInt32LE(4 * i)
  return keys
}
