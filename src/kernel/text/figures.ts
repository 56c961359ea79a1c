/** Formats numbers for display, to about three significant digits. This code runs both in nodes and in browsers. */

export function countText(count: number): string {
  if (count >= 1e6) return `${digits(count / 1e6)}M`
  if (count >= 1e4) return `${digits(count / 1e3)}k`
  return count >= 10 ? Math.round(count).toLocaleString('en') : String(Number(count.toFixed(1)))
}

/** Formats a size in powers of 1024, like the sizes in cluster.yaml. */
export function sizeText(bytes: number): string {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(bytes) / 10)))
  return `${digits(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`
}

export function durationText(ms: number): string {
  if (ms < 1000) return `${digits(ms)} ms`
  if (ms < 10_000) return `${Number((ms / 1000).toFixed(1))} s`
  if (ms < 90_000) return `${Math.round(ms / 1000)} s`
  if (ms < 90 * 60_000) return `${Math.round(ms / 60_000)} min`
  return ms < 48 * 3_600_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} d`
}

export function percentText(share: number): string {
  return `${Number((share * 100).toFixed(1))}%`
}

function digits(value: number): number {
  return value >= 100 ? Math.round(value) : Number(value.toPrecision(value < 1 ? 2 : 3))
}
