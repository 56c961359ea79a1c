/**
 * The health check of the image. It runs `ringcache health` with its own arguments, unless the container has a proxy and no
 * node. A proxy is healthy while it answers, because a restart would not bring its cluster back.
 *
 * The proxy's address comes from its command line, since a container may have no place to write it to.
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
  // A second process would double the memory that the check takes.
  process.argv.splice(2, 0, 'health')
  await import(MAIN)
} else checkProxy(proxy)

/** Returns the words after `ringcache`, or none for a process of another program or container. */
function commandOf(pid) {
  try {
    if (readlinkSync(`/proc/${pid}/ns/mnt`) !== readlinkSync('/proc/self/ns/mnt')) return []
    const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
    const at = words.findIndex((word) => /(ringcache|main\.js)$/.test(word))
    return at >= 0 && realpathSync(resolve(`/proc/${pid}/cwd`, words[at])) === MAIN ? words.slice(at + 1) : []
  } catch {
    // It has ended, or belongs to another user.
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
  // QUIT needs neither a password nor the cluster. A proxy with TLS answers it with an error, which is a sign of life too.
  connect({ host, port: Number(port), timeout: PROXY_TIMEOUT_MS })
    .on('data', () => end(0, 'the proxy answers'))
    .on('timeout', fail)
    .on('error', fail)
    .on('end', fail)
    .write('QUIT\r\n')
}
