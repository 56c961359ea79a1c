/** Golden samples of the frames that protocol version 9 adds. */

import { ByteReader } from '../../../src/kernel/bytes.ts'
import { openFrame } from '../../../src/wire/frames.ts'
import { decodeRefusing, decodeWelcome, encodeRefusing, encodeWelcome } from '../../../src/wire/handshake.ts'
import { keyIn, recordConversation } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function orderSamples(): Promise<Sample[]> {
  const key = keyIn(0, 'key')
  const samples = await recordConversation((client) => [
    [
      'follows a delete of nothing',
      () => Promise.all([client.delete(key), client.set(key, 'a'), client.get(key)]),
    ],
    [
      'follows a write that was aborted',
      () => {
        const caller = new AbortController()
        const calls = [client.set(key, 'b', { signal: caller.signal }), client.set(key, 'c')]
        caller.abort()
        return Promise.allSettled(calls)
      },
    ],
  ])
  return [...samples.filter(({ name }) => /^(REQUEST|RESPONSE) follows/.test(name)), ...refusingSamples()]
}

function refusingSamples(): Sample[] {
  const welcome = {
    version: 9,
    clusterId: '',
    nodeId: 'a',
    incarnation: 'b',
    keyBytesMax: 1,
    valueBytesMax: 2,
    creditBytes: 3,
    operationsMax: 4,
    topology: new Uint8Array(0),
    mediumBytesMax: 5,
    isRefusing: true,
  }
  return [
    {
      name: 'REFUSING',
      bytes: openFrame(encodeRefusing(true)),
      read: (bytes) => decodeRefusing(new ByteReader(bytes, 1)),
      value: true,
    },
    {
      name: 'WELCOME that refuses',
      bytes: openFrame(encodeWelcome(welcome)),
      read: (bytes) => decodeWelcome(new ByteReader(bytes, 1)),
      value: welcome,
    },
  ]
}
