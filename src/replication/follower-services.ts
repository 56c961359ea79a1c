/**
 * Handles the requests that primaries send to this node as their follower. A primary may ask where a log ends, fetch
 * the last records of a log (its tail), compare replicas, send a copy of a partition (a sync), or ask whether a third
 * node is silent. The log itself is applied by followers/log-receiver.ts.
 */

import { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { FrameType } from '../wire/frames.ts'
import { decodeAsk, decodeCompare, decodeFetchTail, decodeVerify } from '../wire/peers/replica-frames.ts'
import { decodeSilence } from '../wire/peers/silence-frames.ts'
import type { AntiEntropy } from './catch-up/anti-entropy.ts'
import type { ContentCheck } from './catch-up/content-check.ts'
import type { SyncTarget } from './catch-up/sync-target.ts'
import type { EpochFence } from './failover/epoch-fence.ts'
import type { SilenceWatch } from './failover/silence-watch.ts'
import {
  type InvalidationStampsParts,
  mergeInvalidationStamps,
} from './followers/invalidation-stamp-frames.ts'
import type { LogReceiver } from './followers/log-receiver.ts'
import type { TailSource } from './followers/tail-source.ts'
import { applyUsesFrame } from './followers/use-reports.ts'

export interface FollowerServicesParts extends InvalidationStampsParts {
  readonly fence: EpochFence
  readonly tails: TailSource
  readonly syncs: SyncTarget
  readonly antiEntropy: AntiEntropy
  readonly contentCheck: ContentCheck
  readonly silence: SilenceWatch
}

export class FollowerServices {
  readonly #parts: FollowerServicesParts

  constructor(parts: FollowerServicesParts) {
    this.#parts = parts
  }

  /**
   * Processes a request that a peer sent on a stream which that peer opened. Log frames do not come here.
   * @throws CacheError PROTOCOL_ERROR if it is malformed or of an unknown type.
   */
  onRequest(receiver: LogReceiver, body: Uint8Array): void {
    const { fence, tails, syncs, antiEntropy, silence } = this.#parts
    const { node } = receiver
    const r = new ByteReader(body, 1)
    switch (body[0]) {
      case FrameType.ask:
        fence.answer(receiver, decodeAsk(r))
        return
      case FrameType.fetchTail: {
        const tail = tails.answer(node, decodeFetchTail(r))
        if (tail !== undefined) receiver.send(tail)
        return
      }
      case FrameType.syncBegin:
        syncs.begin(node, body)
        return
      case FrameType.syncIds:
        syncs.onOutcomes(node, body)
        return
      case FrameType.syncRange:
        syncs.onRange(node, body)
        return
      case FrameType.syncEnd:
        syncs.end(node, body)
        return
      case FrameType.compare:
        receiver.send(antiEntropy.answer(node, decodeCompare(r)))
        return
      case FrameType.verify:
        receiver.send(this.#parts.contentCheck.answer(node, decodeVerify(r)))
        return
      case FrameType.silence:
        silence.onQuestion(decodeSilence(r), (message) => receiver.send(message))
        return
      case FrameType.invalidationStamps:
        mergeInvalidationStamps(this.#parts, body)
        return
      case FrameType.uses:
        applyUsesFrame(this.#parts.engine, r)
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', `unexpected frame type 0x${(body[0] ?? 0).toString(16)}`)
    }
  }
}
