/**
 * The metrics of a proxy. Labels are error codes and a limited set of command names, so the number of series is
 * bounded.
 */

import type { MetricFamily } from '../../observability/metric-families.ts'
import type { ReplyError } from '../resp/reply.ts'

/** The error codes that get their own metric label. The list is fixed, because scripts can return arbitrary codes. */
const KNOWN_CODE = /^(?:CROSSSLOT|EXECABORT|NOAUTH|NOPERM|NOSCRIPT|TRYAGAIN|WRONGPASS|WRONGTYPE)\b/

export class ProxyMetrics {
  connections = 0
  accepted = 0
  bufferedBytes = 0
  conflicts = 0
  messageGaps = 0
  readonly #commands = new Map<string, number>()
  readonly #errors = new Map<string, number>()
  readonly #refusals = new Map<string, number>()
  readonly #dropped = new Map<string, number>()

  get commandCount(): number {
    return [...this.#commands.values()].reduce((sum, count) => sum + count, 0)
  }

  command(name: string): void {
    add(this.#commands, name)
  }

  error({ message }: ReplyError): void {
    add(
      this.#errors,
      KNOWN_CODE.exec(message)?.[0] ?? (message.startsWith('ERR ringcache ') ? 'cluster' : 'ERR'),
    )
  }

  refused(name: string): void {
    add(this.#refusals, name)
  }

  dropped(reason: string): void {
    add(this.#dropped, reason)
  }

  families(hasScripts: boolean): MetricFamily[] {
    return [
      family('connections', 'Open connections.', this.connections),
      family('buffered_bytes', 'Requests and replies that connections hold.', this.bufferedBytes),
      family('scripts_available', '1 if the Lua package is installed.', Number(hasScripts)),
      family('commands_total', 'Commands received.', this.#commands, 'command'),
      family('errors_total', 'Error replies.', this.#errors, 'code'),
      family('refusals_total', 'Commands that were refused.', this.#refusals, 'command'),
      family('conflicts_total', 'Transactions that were repeated because a key had changed.', this.conflicts),
      family('message_gaps_total', 'Occasions on which messages may have been lost.', this.messageGaps),
      family('dropped_connections_total', 'Connections that the proxy has ended.', this.#dropped, 'reason'),
    ]
  }
}

function add(counts: Map<string, number>, label: string): void {
  counts.set(label, (counts.get(label) ?? 0) + 1)
}

function family(name: string, help: string, counts: number | Map<string, number>, label = ''): MetricFamily {
  const samples =
    typeof counts === 'number'
      ? [{ labels: {}, value: counts }]
      : Array.from(counts, ([text, value]) => ({ labels: { [label]: text }, value }))
  return {
    name: `ringcache_proxy_${name}`,
    type: name.endsWith('_total') ? 'counter' : 'gauge',
    help,
    samples,
  }
}
