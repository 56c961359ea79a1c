/** Size-limited maps that evict the least recently set entry. */

export const RECENT_MAX = 10_000

export class Recent<V> extends Map<string, V> {
  override set(key: string, value: V): this {
    this.delete(key)
    if (this.size >= RECENT_MAX) this.delete(this.keys().next().value ?? key)
    return super.set(key, value)
  }
}

export class RecentBytes<V extends { readonly bytes: number }> extends Map<string, V> {
  bytesMax = 0
  /** Whether the map has ever evicted an entry to stay within `bytesMax`. */
  hasOverflowed = false
  #bytes = 0

  override set(key: string, value: V): this {
    this.delete(key)
    if (value.bytes > this.bytesMax) return this
    this.#bytes += value.bytes
    this.hasOverflowed ||= this.#bytes > this.bytesMax
    while (this.#bytes > this.bytesMax && this.size > 0) this.delete(this.keys().next().value ?? key)
    return super.set(key, value)
  }

  override delete(key: string): boolean {
    this.#bytes -= this.get(key)?.bytes ?? 0
    return super.delete(key)
  }
}
