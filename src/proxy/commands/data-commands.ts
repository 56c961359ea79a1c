/** The table of data commands, which Lua scripts can also call, and the explanations for unsupported commands. */

import { quoted, Refusal, wrongArity } from '../resp/errors.ts'
import { type Binary, type Reply, status } from '../resp/reply.ts'
import { COUNTER_COMMANDS } from './counters.ts'
import { HASH_COMMANDS } from './hashes.ts'
import type { KeyCommand, Steps } from './key-command.ts'
import { KEY_COMMANDS } from './keys.ts'
import { STRING_COMMANDS } from './strings.ts'

export const DATA_COMMANDS: ReadonlyMap<string, KeyCommand> = new Map(
  Object.entries<KeyCommand>({
    ...STRING_COMMANDS,
    ...COUNTER_COMMANDS,
    ...HASH_COMMANDS,
    ...KEY_COMMANDS,
    echo: { arity: 2, plan: ([text = '']) => constant(text) },
    ping: {
      arity: -1,
      plan(args) {
        if (args.length > 1) throw wrongArity('ping')
        return constant(args[0] ?? status('PONG'))
      },
    },
    time: {
      arity: 1,
      plan: (_args, wallMs) =>
        constant([wallMs / 1000, (wallMs % 1000) * 1000].map((part) => String(Math.floor(part)))),
    },
  }),
)

const REASONS: readonly (readonly [RegExp, string])[] = [
  [/^h(p?expire|p?ttl|persist|[gs]etex)/, 'has no expiry for the fields of a hash'],
  [/^b?[lr]m?(push|pop)|^b?l(len|range|index|insert|move|pos|rem|set|trim)$/, 'has no lists'],
  [/^s(add|rem|card|members|m?ismember|scan|pop|move|rand|union|inter|diff)/, 'has no sets'],
  [/^(b?z|geo)/, 'has no sorted sets'],
  [/^x/, 'has no streams'],
  [/^(cluster|sentinel|readonly|asking)$/, 'acts as a single Redis server, so configure the client for one'],
  [/^wait/, 'replies only after a write is as durable as its region requires'],
]

/**
 * Creates the error for an unsupported command. The message begins as in Redis, because clients detect a missing
 * optional command by those words.
 */
export function unknownCommand(name: Binary): Refusal {
  const [, reason = 'does not have it'] = REASONS.find(([names]) => names.test(name.toLowerCase())) ?? []
  return new Refusal(
    `ERR unknown command ${quoted(name)}: the ringcache proxy ${reason}; see docs/reference/redis-proxy.md`,
  )
}

export function constant(reply: Reply): Steps {
  return { steps: [], combine: () => reply }
}
