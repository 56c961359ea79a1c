/** Starts the installed Chromium in headless mode, with its background requests to other hosts disabled. */

import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { type Browser, chromium } from 'playwright-core'

const FLAGS = ['gpu', 'quic', 'background-networking', 'component-update', 'sync'].map(
  (name) => `--disable-${name}`,
)

/** The path of the Chromium executable, taken from the environment variable CHROMIUM or found in the PATH. */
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
