#!/usr/bin/env node
/**
 * The `ringcache` command. The exit codes are 0 for success, 1 for wrong usage or configuration, 2 if no node answered,
 * 3 if the command failed, and 4 if the cluster is not safe.
 *
 * Signal handlers are installed before anything else is loaded, hence the dynamic import at the end. The first process
 * of a container has no default handlers, and would ignore a signal that arrives during startup.
 *
 * The built command runs from a few bundles that scripts/build-lib.ts creates, because Node.js would take 0.4 s to
 * load the individual modules.
 */

import { existsSync } from 'node:fs'
import { constants } from 'node:os'

const isNode = process.argv[2] === 'start'

for (const signal of ['SIGTERM', 'SIGINT'] as const) {
  const end = (): void => {
    // Do nothing if the running command has installed its own handler for the signal.
    if (process.listenerCount(signal) > 1) return
    // Exit at once, because a node that is still starting has no work to finish.
    if (isNode) process.exit(0)
    process.off(signal, end)
    process.kill(process.pid, signal)
    // This line is reached only in a container's first process (pid 1), which ignores the signal sent above.
    process.exit(128 + constants.signals[signal])
  }
  process.on(signal, end)
}

const terminate = (): boolean => process.emit('SIGTERM', 'SIGTERM')

// Also stop a node gracefully on a closed terminal, Ctrl-\, Ctrl-Break and a nodemon restart. Skip a signal that
// already has a listener, because Node.js may be configured to write a diagnostic report on that signal.
if (isNode)
  for (const signal of ['SIGHUP', 'SIGQUIT', 'SIGBREAK', 'SIGUSR2'])
    if (process.listenerCount(signal) === 0) process.on(signal, terminate)

if (isNode && process.channel !== undefined) {
  // If the parent process holds an IPC channel to this node, stop when the parent ends for any reason.
  process.once('disconnect', terminate)
  process.channel.unref()
}

// Ignore errors from closed pipes. A command that must react when its output is no longer read adds its own listener.
for (const stream of [process.stdout, process.stderr]) stream.on('error', () => {})

const built = new URL('../lib/program.js', import.meta.url)
const { run } = existsSync(built)
  ? ((await import(built.href)) as typeof import('./program.ts'))
  : await import('./program.ts')
await run(process.argv.slice(2))
