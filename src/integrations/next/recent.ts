/** A map that forgets what was set longest ago. */

export const RECENT_MAX = 10_000

export class Recent<V> extends Map<string, V> {
  override set(key: string, value: V): this {
    this.delete(key)
    if (this.size >= RECENT_MAX) this.delete(this.keys().next().value ?? key)
    return super.set(key, value)
  }
}
