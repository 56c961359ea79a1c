/** Node processes with default settings, except for their memory limits and a region for sessions. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { THIS_BUILD } from '../peers/build.ts'
import { requireFreePorts, ServerProcess } from '../peers/servers/process.ts'

export interface Nodes extends AsyncDisposable {
  readonly addresses: readonly string[]
  readonly pids: readonly number[]
}

export async function startNodes(
  firstPort: number,
  limitsBytes: readonly number[],
  build: string = THIS_BUILD,
): Promise<Nodes> {
  const ports = limitsBytes.map((_, at) => firstPort + at)
  await requireFreePorts(ports)
  const addresses = ports.map((port) => `127.0.0.1:${port}`)
  const processes = limitsBytes.map(
    (limit, at) =>
      new ServerProcess(process.execPath, (folder) => {
        const file = join(folder, 'cluster.yaml')
        const nodes = addresses.map((address, i) => ({ id: `node${i + 1}`, address }))
        const regions = { sessions: { size: '8mb' } }
        writeFileSync(file, JSON.stringify({ nodes, regions, memory: { limit }, log: { level: 'warn' } }))
        return [
          // Use the same V8 flag as the launcher and the container image.
          '--max-semi-space-size=16',
          join(build, 'dist', 'cli', 'main.js'),
          'start',
          '--config',
          file,
          '--node',
          `node${at + 1}`,
        ]
      }),
  )
  return {
    addresses,
    pids: processes.map(({ pid }) => pid),
    async [Symbol.asyncDispose](): Promise<void> {
      await Promise.all(processes.map((node) => node.stop()))
    },
  }
}
