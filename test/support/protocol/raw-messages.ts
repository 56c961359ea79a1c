/** Sends publish and subscribe operations through a `RawClient`. */

import type { ByteWriter } from '../../../src/kernel/bytes.ts'
import { NameKind, Opcode, writeOperationStart } from '../../../src/wire/operations.ts'
import { type RawClient, type RawResult, target } from './raw-client.ts'

export function publish(
  client: RawClient,
  channel: string,
  messages: readonly Uint8Array[],
  timeoutMs = 0,
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.publish, 0, timeoutMs)
    target(w, channel, 0)
    w.varint(messages.length)
    for (const message of messages) {
      w.uint8(0)
      w.blob(message)
    }
  })
}

export function subscribe(
  client: RawClient,
  subscription: number,
  name: string,
  kind: number = NameKind.channel,
): Promise<RawResult> {
  return client.request((w: ByteWriter) => {
    writeOperationStart(w, Opcode.subscribe, 0, 0)
    w.varint(0)
    w.varint(0)
    w.varint(0)
    w.varint(subscription)
    w.uint8(kind)
    w.text(name)
  })
}

export function unsubscribe(client: RawClient, subscription: number): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.unsubscribe, 0, 0)
    w.varint(subscription)
  })
}
