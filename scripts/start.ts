/**
 * `npm start`: prepares the checkout, and then does what `ringcache up` does. `-- --nodes N` and `-- --config FILE`
 * work as in scripts/cluster.mjs.
 */

import { prepare, runScript } from './prepare.ts'

// Prepare the checkout before importing the launcher, which needs the packages and the build.
await runScript(prepare)
const { launcherCommand, run, load, launcherFor, importBuilt } = await import('./launcher.ts')
const { runInForeground } = await importBuilt('cli/launcher/foreground.js')

const program = launcherCommand('npm start --')
  .description('Build ringcache and run a cluster on this machine until you press Ctrl-C.')
  .addHelpText('after', '\nExample:\n  npm start -- --nodes 5')
  .action(async (options) => {
    const cluster = await load(options)
    const launcher = launcherFor(options)
    const hints = [`kill a node: ${launcher} kill ${cluster.nodes.at(-1)?.id}`]
    await runInForeground(cluster, { file: options.config, down: `${launcher} down`, hints })
  })
await run(program)
