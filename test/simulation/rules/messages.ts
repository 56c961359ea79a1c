/**
 * Scripted fault scenarios for publish/subscribe. Only one primary at a time may forward messages, so that no
 * subscriber misses a message without being notified.
 */

import { Status } from '../../../src/wire/results.ts'
import { text } from '../../support/clusters/cluster-bench.ts'
import { publish, subscribe } from '../../support/protocol/raw-messages.ts'
import { type Schedule, schedule } from './schedule.ts'

export const MESSAGE_SCHEDULES: readonly Schedule[] = [
  schedule(
    'a replaced primary does not accept published messages',
    ['message-under-lease'],
    {},
    async (bench) => {
      const publisher = await bench.client(0)
      await bench.time.advance(600)
      bench.isolate(0)
      bench.holdDead(0)
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      const subscribed = await bench.run(subscribe(await bench.client(next), 1, 'news'))
      if (subscribed.status !== Status.ok) throw new Error('the new primary takes no subscription')
      const { status } = await bench.run(publish(publisher, 'news', [text('m')], 300))
      return status === Status.ok ? 'a message was sent to nobody, though there is a subscriber' : undefined
    },
  ),
]
