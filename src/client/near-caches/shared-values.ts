/** Recognises and creates immutable values, which a near cache can return to all callers without copying. */

/** Whether the value is a primitive, which no caller can change. */
export function isImmutable(value: unknown): boolean {
  return value === null || typeof value !== 'object'
}

/**
 * Freezes plain objects and arrays with all that they hold.
 * @returns false if the value holds anything else, such as a Date, Map or Buffer, which can't be frozen. Then nothing
 *   was changed.
 */
export function tryDeepFreeze(value: unknown): boolean {
  const objects = new Set<object>()
  const stack: unknown[] = [value]
  while (stack.length > 0) {
    const part = stack.pop()
    if (isImmutable(part) || objects.has(part as object)) continue
    const prototype = Object.getPrototypeOf(part)
    if (prototype !== Object.prototype && prototype !== null && prototype !== Array.prototype) return false
    objects.add(part as object)
    for (const member of Object.values(part as object)) stack.push(member)
  }
  for (const part of objects) Object.freeze(part)
  return true
}
