/**
 * Imports a client, connects and reads one value. Prints the value with two CPU times, in microseconds over all
 * threads: the time since just before the import, and the time of the whole process. This file is plain JavaScript,
 * because a TypeScript loader would be included in the measurement.
 */

const [module, key, ...nodes] = process.argv.slice(2)
const before = process.cpuUsage()
const { connect, Redis } = await import(module)
const client = Redis === undefined ? await connect({ nodes, timeout: '10s' }) : new Redis(nodes[0])
const value = Redis === undefined ? await client.get(key) : JSON.parse(await client.get(key))
const { user, system } = process.cpuUsage()
const processUs = user + system
console.log(JSON.stringify({ value, processUs, clientUs: processUs - before.user - before.system }))
process.exit()
