/** Tries a route to a node without disturbing the present stream: a probe only asks who answers, and sends no HELLO. */

import { ByteReader } from '../../kernel/bytes.ts'
import { FrameType } from '../../wire/frames.ts'
import type { DialOptions, FrameHandler, FrameStream } from '../../wire/transport.ts'
import { decodeLocated, encodeLocate, type Target } from '../../wire/tunnel.ts'
import type { ConnectionPorts } from './connection-ports.ts'

/** A stream on which the right node has answered, and which still waits for its HELLO. */
export interface ProvenStream {
  readonly stream: FrameStream
  readonly relayAddress: string | undefined
  readonly dialledMs: number
  /** Sends the further events of the stream to `handler`, and returns the stream. */
  handOver(handler: FrameHandler): FrameStream
}

export interface Probe {
  /** Closes the stream, unless it was handed over. The probe reports nothing afterwards. */
  cancel(): void
}

/** The time limit of a probe, which allows for a DNS resolver that answers after 5 s. */
const PROBE_MS = 8000

/** @param ended called once, with the stream if the target has answered on it */
export function startProbe(
  { dialer, scheduler, clock }: ConnectionPorts,
  target: Target,
  { address, ...route }: Pick<DialOptions, 'relay' | 'isAdvertised'> & { readonly address: string },
  ended: (proven: ProvenStream | undefined) => void,
): Probe {
  const dialledMs = clock.nowMs()
  let successor: FrameHandler | undefined
  let state: 'asking' | 'proven' | 'closed' = 'asking'
  const cancel = (): void => {
    state = 'closed'
    timer.cancel()
    if (successor === undefined) stream.close(true)
  }
  const fail = (): void => {
    const wasAsking = state === 'asking'
    cancel()
    if (wasAsking) ended(undefined)
  }
  const handOver = (handler: FrameHandler): FrameStream => {
    successor = handler
    if (state === 'closed') scheduler.nextTurn(() => handler.closed(undefined))
    return stream
  }
  const onAnswer = (body: Uint8Array): void => {
    if (state !== 'asking' || !isSelf(body)) {
      fail()
      return
    }
    state = 'proven'
    timer.cancel()
    ended({ stream, handOver, dialledMs, relayAddress: route.relay?.address })
  }
  const stream = dialer.open(
    address,
    { ...route, service: 'cache', connectTimeoutMs: PROBE_MS },
    {
      frame: (body) => (successor === undefined ? onAnswer(body) : successor.frame(body)),
      drained: () => successor?.drained(),
      closed: (error) => (successor === undefined ? fail() : successor.closed(error)),
    },
  )
  const timer = scheduler.after(PROBE_MS, fail)
  stream.send(encodeLocate({ ...target, question: 0 }))
  return { cancel }
}

/** Whether the frame says that the node on the stream is the one that was asked for. */
function isSelf(body: Uint8Array): boolean {
  try {
    return body[0] === FrameType.located && decodeLocated(new ByteReader(body, 1)).reach === 'self'
  } catch {
    return false
  }
}
