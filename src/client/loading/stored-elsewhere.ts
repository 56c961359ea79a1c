/**
 * After two failed loads, a process may load without the lease while another process holds it. The calls that wait for
 * such a load have no request at the node, so one timer looks for the other process's value on behalf of them all.
 */

import { sleep } from '../../kernel/timing/sleep.ts'
import { Opcode, ReadCode } from '../../wire/operations.ts'
import { submitCall } from '../calls/call.ts'
import { ReadCall } from '../calls/read-call.ts'
import type { ClientCore } from '../client-core.ts'
import type { LoadCall } from './load-run.ts'
import { tryEncodeTags } from './load-tags.ts'

const POLL_MS = 200

/** Resolves once the key has an entry. It never settles if `loadEnd` comes first, or nobody waits for the load any more. */
export async function whenStoredElsewhere(
  core: ClientCore,
  { region, key, settings, missed }: LoadCall,
  loadEnd: Promise<unknown>,
): Promise<void> {
  let untilMs = core.clock.nowMs() + settings.timeoutMs + settings.leaseMs
  void loadEnd.then(() => {
    untilMs = 0
  })
  for (;;) {
    await sleep(core.scheduler, POLL_MS)
    if (core.clock.nowMs() >= untilMs || core.status.state === 'closed') return new Promise(() => {})
    const deadline = core.deadline(undefined)
    const read = new ReadCall(
      core,
      region,
      key,
      Opcode.getEntry,
      ReadCode.primary,
      0,
      deadline,
      undefined,
      missed?.tags ?? tryEncodeTags(settings.options.tags),
    )
    if ((await submitCall(core, read).catch(() => undefined)) !== undefined) return
  }
}
