/** Reads a profile in callgrind's format (https://valgrind.org/docs/manual/cl-format.html). */

/**
 * Returns the instructions that each function has executed itself, without those of its callees.
 * @param perfMap V8's list of compiled code, which names the functions that callgrind knows only by their address
 */
export function instructionsByFunction(profile: string, perfMap: string): Map<string, number> {
  const names = new Map<string, string>()
  const counts = new Map<string, number>()
  let current = ''
  let isCallCost = false
  for (const line of profile.split('\n')) {
    // A name follows its number only at the first use.
    const [, field, id = '', name] = /^(c?fn)=\((\d+)\)(?: (.*))?$/.exec(line) ?? []
    if (name !== undefined) names.set(id, name.replace(/'\d+$/, ''))
    if (field === 'fn') current = names.get(id) ?? ''
    const cost = /^[\d+*-]\S* (\d+)$/.exec(line)?.[1]
    if (cost !== undefined && !isCallCost) counts.set(current, (counts.get(current) ?? 0) + Number(cost))
    isCallCost = line.startsWith('calls=')
  }
  const nameOf = compiledCodeOf(perfMap)
  const named = new Map<string, number>()
  for (const [symbol, count] of counts) {
    const name = symbol.startsWith('0x') ? nameOf(Number(symbol)) : symbol.replace(/\(.*/, '')
    named.set(name, (named.get(name) ?? 0) + count)
  }
  return named
}

function compiledCodeOf(perfMap: string): (address: number) => string {
  const code = [...perfMap.matchAll(/^(?:0x)?(\w+) (\w+) (.*)$/gm)].map(([, start, bytes, name = '']) => ({
    start: Number(`0x${start}`),
    bytes: Number(`0x${bytes}`),
    name: name.replace(/^\w+:[~^+*']*/, '').replace(/ \S*\//, ' '),
  }))
  // V8 reuses the addresses of discarded code, so the latest line holds.
  return (address) =>
    code.findLast(({ start, bytes }) => start <= address && address < start + bytes)?.name ?? 'unknown'
}
