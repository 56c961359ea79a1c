/** The most keys of one call that are in flight at the same time. */
export const PORTION_KEYS_MAX = 1024

/** Splits the list into portions, and awaits `run` for each portion before it starts the next. */
export async function inPortions<T>(list: Iterable<T>, run: (portion: T[]) => Promise<void>): Promise<void> {
  const portion: T[] = []
  for (const item of list) if (portion.push(item) === PORTION_KEYS_MAX) await run(portion.splice(0))
  if (portion.length > 0) await run(portion)
}
