import { MessageReader } from '../../../src/adapters/grpc/message-reader.ts'

/** Parses gRPC messages from chunks of bytes, and collects a copy of each message. */
export class MessageCollector extends MessageReader {
  readonly messages: Uint8Array[] = []
  /** The memory in which the messages were delivered. */
  readonly buffers: Set<ArrayBufferLike> = new Set()
  /** The number of collected messages at which reading pauses. */
  countMax: number = Number.POSITIVE_INFINITY

  /** @returns the position up to which the chunk was read */
  push(chunk: Uint8Array, start = 0, end: number = chunk.length): number {
    return this.readMessages(chunk, start, end)
  }

  protected mayAssemble(): boolean {
    return true
  }

  protected isReading(): boolean {
    return this.messages.length < this.countMax
  }

  protected receiveMessage(bytes: Uint8Array, start: number, end: number): void {
    this.buffers.add(bytes.buffer)
    this.messages.push(bytes.slice(start, end))
  }
}
