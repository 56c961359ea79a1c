/**
 * The health check of the container image. The script passes its arguments to `ringcache health`, unless the container
 * runs a proxy and no node. A proxy counts as healthy as long as it answers, because restarting the proxy would not
 * bring its cluster back.
 *
 * The proxy's address is read from the proxy's command line, since a container may have no writable place to store the
 * address. The script is JavaScript, because loading the type stripper would cost memory at each check.
 */

import { readdirSync, readFileSync, readlinkSync, realpathSync } from 'node:fs'
import { connect } from 'node:net'
import { resolve } from 'node:path'
import { parseArgs } from 'node:util'

const MAIN = realpathSync(new URL('../dist/cli/main.js', import.meta.url))
const PROXY_TIMEOUT_MS = 3000

const commands = process.platform === 'linux' ? readdirSync('/proc').filter(Number).map(commandOf) : []
const proxy = commands.find(([name]) => name === 'proxy')
if (proxy === undefined || commands.some(([name]) => name === 'start' || name === 'up')) {
  // Run `ringcache health` in this process, because a second process would double the memory that the check uses.
  process.argv.splice(2, 0, 'health')
  await import(MAIN)
} else checkProxy(proxy)

/**
 * Returns the arguments of the `ringcache` process `pid`, or an empty list if the process belongs to another program or
 * container.
 */
function commandOf(pid) {
  try {
    if (readlinkSync(`/proc/${pid}/ns/mnt`) !== readlinkSync('/proc/self/ns/mnt')) return []
    const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
    const at = words.findIndex((word) => /(ringcache|main\.js)$/.test(word))
    return at >= 0 && realpathSync(resolve(`/proc/${pid}/cwd`, words[at])) === MAIN ? words.slice(at + 1) : []
  } catch {
    // Ignore a process that cannot be inspected, because it has exited or belongs to another user.
    return []
  }
}

function checkProxy(args) {
  const options = { listen: { type: 'string', default: '127.0.0.1:6379' } }
  const { listen } = parseArgs({ args, options, strict: false }).values
  const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(listen)
  const end = (code, text) => {
    console.log(`${listen}  ${text}`)
    process.exit(code)
  }
  const fail = () => end(2, 'the proxy does not answer: see the log of the container')
  // Probe with QUIT, which works without a password and without the cluster. A proxy that expects TLS answers this
  // plaintext probe with an error, but any answer shows that the proxy is alive.
  connect({ host, port: Number(port), timeout: PROXY_TIMEOUT_MS })
    .on('data', () => end(0, 'the proxy answers'))
    .on('timeout', fail)
    .on('error', fail)
    .on('end', fail)
    .write('QUIT\r\n')
}
