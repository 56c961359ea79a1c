/**
 * Runs an OpenTelemetry Collector on a loopback port. `scripts/install-services.sh collector` builds the collector from
 * main.go.
 */

import { existsSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { stringify } from 'yaml'
import { ServerProcess } from '../databases/server-process.ts'

const PROGRAM = resolve(import.meta.dirname, '../../../.ringcache/services/bin/otelcol')

export const collectorInstalled: boolean = existsSync(PROGRAM)

export interface ReceivedSpan {
  readonly name: string
  readonly traceId: string
  readonly id: string
  readonly parentId: string
}

export interface Collector extends AsyncDisposable {
  readonly endpoint: string
  /** Returns the collector's log, which lists everything that the collector has received. */
  log(): string
  spans(): ReceivedSpan[]
}

export async function startCollector(port: number): Promise<Collector> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-collector-'))
  const config = {
    receivers: { otlp: { protocols: { http: { endpoint: `127.0.0.1:${port}` } } } },
    exporters: { debug: { verbosity: 'detailed' } },
    service: {
      telemetry: { metrics: { level: 'none' } },
      pipelines: { traces: { receivers: ['otlp'], exporters: ['debug'] } },
    },
  }
  writeFileSync(join(folder, 'config.yaml'), stringify(config))
  const endpoint = `http://127.0.0.1:${port}`
  const probe = async (): Promise<void> => void (await (await fetch(endpoint)).text())
  const args = ['--config', 'config.yaml']
  const server = new ServerProcess({ program: PROGRAM, args, folder, killSignal: 'SIGKILL', probe })
  await server.start()
  const log = (): string => readFileSync(join(folder, 'server.log'), 'utf8')
  const spans = (): ReceivedSpan[] =>
    [...log().matchAll(/Trace ID +: (\w+)\s+Parent ID +: (\w*)\s+ID +: (\w+)\s+Name +: (.+)/g)].map(
      ([, traceId = '', parentId = '', id = '', name = '']) => ({ name, traceId, id, parentId }),
    )
  return { endpoint, log, spans, [Symbol.asyncDispose]: () => server.stop() }
}
