/** Tests that the gateway hands every buffer of a returned value to its caller, which frees it. */

import { expect, it, vi } from 'vitest'
import { compress } from '../../../src/client/codecs/compression.ts'
import { RawValue } from '../../../src/client/codecs/raw-value.ts'
import { Gateway } from '../../../src/node/gateway/gateway.ts'
import { Codec } from '../../../src/wire/operations.ts'
import type { Reply } from '../../support/protocol/grpc-stub.ts'

it.for(['get', 'getAndDelete'] as const)(
  '%s hands over the stored and the decompressed bytes',
  async (method) => {
    const data = Buffer.alloc(100_000, 1)
    const value = new RawValue(Codec.bytes | Codec.lz4, compress(data) as Uint8Array)
    const client: Reply = { getEntry: async () => ({ value }), getAndDelete: async () => value }
    const own = vi.fn()
    const request: Reply = { key: 'k', acceptLz4: false }
    const gateway = new Gateway(async () => client, data.length)
    await gateway[method](request, { timeoutMs: undefined, signal: new AbortController().signal, own })
    expect(own.mock.calls).toEqual([[value.bytes], [data]])
  },
)
