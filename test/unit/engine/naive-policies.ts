/**
 * Simple array-based implementations of S3-FIFO and W-TinyLFU, as their papers describe them. `request` returns whether
 * the key was a hit.
 */

export interface NaivePolicy {
  request(key: number): boolean
  keys(): number[]
}

export function naiveS3Fifo(capacity: number): NaivePolicy {
  const small: number[] = []
  const main: number[] = []
  const ghosts: number[] = []
  const uses = new Map<number, number>()
  const evictSmall = (): void => {
    for (let key = small.shift(); key !== undefined; key = small.shift()) {
      if ((uses.get(key) as number) < 2) {
        uses.delete(key)
        ghosts.push(key)
        if (ghosts.length > Math.floor(capacity * 0.9)) ghosts.shift()
        return
      }
      uses.set(key, 0)
      main.push(key)
    }
  }
  const evictMain = (): void => {
    for (let key = main.shift(); key !== undefined; key = main.shift()) {
      const left = uses.get(key) as number
      if (left === 0) {
        uses.delete(key)
        return
      }
      uses.set(key, left - 1)
      main.push(key)
    }
  }
  return {
    keys: () => [...small, ...main],
    request(key) {
      const used = uses.get(key)
      if (used !== undefined) {
        uses.set(key, Math.min(3, used + 1))
        return true
      }
      const queue = take(ghosts, key) ? main : small
      while (uses.size >= capacity) {
        if (small.length >= Math.floor(capacity * 0.1)) evictSmall()
        else evictMain()
      }
      queue.push(key)
      uses.set(key, 0)
      return false
    },
  }
}

/**
 * Creates a W-TinyLFU model that starts full, with `keys` in insertion order. The caller counts how often each key is
 * used, and supplies the counts through `frequency`.
 */
export function naiveWTinyLfu(keys: readonly number[], frequency: (key: number) => number): NaivePolicy {
  const windowMax = Math.max(1, Math.floor(keys.length * 0.01))
  const protectedMax = Math.floor(keys.length * 0.99 * 0.8)
  const probation = keys.slice(0, -windowMax)
  const window = keys.slice(-windowMax)
  const guarded: number[] = []
  return {
    keys: () => [...window, ...probation, ...guarded],
    request(key) {
      if (take(window, key)) {
        window.push(key)
        return true
      }
      if (take(probation, key) || take(guarded, key)) {
        guarded.push(key)
        if (guarded.length > protectedMax) probation.push(guarded.shift() as number)
        return true
      }
      window.push(key)
      const candidate = window.shift() as number
      if (frequency(candidate) > frequency(probation[0] as number)) {
        probation.shift()
        probation.push(candidate)
      }
      return false
    },
  }
}

function take(from: number[], key: number): boolean {
  const at = from.indexOf(key)
  if (at >= 0) from.splice(at, 1)
  return at >= 0
}
