/** Starts the machine's Chromium without a window, and without its calls to other hosts. */

import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { type Browser, chromium } from 'playwright-core'

const FLAGS = ['gpu', 'quic', 'background-networking', 'component-update', 'sync'].map(
  (name) => `--disable-${name}`,
)

/** From the variable CHROMIUM, or from the PATH. */
export const CHROMIUM: string | undefined =
  process.env['CHROMIUM'] ??
  (process.env['PATH'] ?? '')
    .split(delimiter)
    .map((folder) => join(folder, 'chromium'))
    .find(existsSync)

export function startBrowser(): Promise<Browser> {
  if (CHROMIUM === undefined)
    throw new Error('Chromium is missing: run scripts/install-services.sh dashboard, or set CHROMIUM')
  return chromium.launch({ executablePath: CHROMIUM, args: [...FLAGS, '--no-first-run'] })
}
