/** Draws latencies as an SVG chart with a logarithmic axis. Each mark spans the lowest and the highest of several runs. */

export interface ChartRow {
  readonly label: string
  /** The latencies of all runs in milliseconds, for each subject. */
  readonly series: readonly (readonly number[])[]
}

const COLOURS = ['#0072b2', '#d55e00', '#767676']
const TICKS_MS = [0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50]
const [LEFT, TOP, WIDTH, ROW] = [200, 62, 720, 24]

export function chart(title: string, subjects: readonly string[], rows: readonly ChartRow[]): string {
  const bottom = TOP + rows.length * ROW
  const xOf = (ms: number): number =>
    Math.round(LEFT + 180 * Math.log10(10 * Math.min(60, Math.max(0.1, ms))))
  const mark = (x1: number, x2: number, y: number, subject: number): string =>
    `<path d="M${x1} ${y}H${x2}" stroke="${COLOURS[subject]}" stroke-width="7" stroke-linecap="${subject === 0 ? 'round' : 'square'}"/>`
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${bottom + 30}" font-family="sans-serif" font-size="13">`,
    `<title>${title}</title><rect width="100%" height="100%" fill="#fff"/><text x="10" y="22" font-weight="bold">${title}</text>`,
    ...subjects.map(
      (name, i) =>
        `${mark(LEFT + 130 * i, LEFT + 130 * i + 12, 44, i)}<text x="${LEFT + 130 * i + 22}" y="48">${name}</text>`,
    ),
    ...TICKS_MS.map(
      (ms) =>
        `<path d="M${xOf(ms)} ${TOP}V${bottom}" stroke="${ms === 1 ? '#888' : '#ddd'}"/><text x="${xOf(ms)}" y="${bottom + 18}" text-anchor="middle">${ms} ms</text>`,
    ),
    ...rows.flatMap(({ label, series }, row) => [
      `<path d="M10 ${TOP + row * ROW}H${WIDTH - 20}" stroke="#eee"/><text x="10" y="${TOP + row * ROW + 16}">${label}</text>`,
      ...series.flatMap((runs, i) =>
        runs.length === 0
          ? []
          : mark(
              xOf(Math.min(...runs)),
              xOf(Math.max(...runs)),
              TOP + ROW * (row + (i + 1) / (series.length + 1)),
              i,
            ),
      ),
    ]),
    '</svg>\n',
  ].join('\n')
}
