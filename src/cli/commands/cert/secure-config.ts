/** The configuration of a cluster with the section `tls`, which can be added where it is missing. */

import { readFile, writeFile } from 'node:fs/promises'
import type { ClusterConfig } from '../../../config/cluster-config.ts'
import { loadClusterConfig, parseClusterConfigAt } from '../../../config/load.ts'
import type { TlsConfig } from '../../../config/tls.ts'
import {
  configuredWithTls,
  lacksTls,
  type Mode,
  TLS_SECTIONS,
  withTlsSection,
} from '../../../config/tls-section.ts'
import { CacheError } from '../../../kernel/errors.ts'

export interface SecureConfig {
  readonly config: ClusterConfig & { readonly tls: TlsConfig }
  /** What the file lacks. */
  readonly section?: string
  /** Adds the section to the file. @returns false when that has to be done by hand */
  readonly addSection?: () => Promise<boolean>
}

/** @throws CacheError CONFIGURATION when the file cannot be read, or naming each mistake in it */
export async function secureConfig(path: string, mode: Mode = 'required'): Promise<SecureConfig> {
  const bytes = await readFile(path).catch(() => undefined)
  const text = bytes?.toString() ?? ''
  if (bytes === undefined || !lacksTls(text)) {
    const { tls, ...config } = await loadClusterConfig(path)
    if (tls === undefined) throw new CacheError('CONFIGURATION', `${path} has no \`tls\` section`)
    return { config: { ...config, tls } }
  }
  // Without the section, a file with addresses of other machines is refused.
  const { tls, ...config } = parseClusterConfigAt(configuredWithTls(text, mode), path)
  return {
    config: { ...config, tls: tls as TlsConfig },
    section: TLS_SECTIONS[mode].text,
    addSection: async () => {
      // A file in another encoding stays as it is.
      const changed = bytes.equals(Buffer.from(text)) ? withTlsSection(text, mode) : undefined
      if (changed === undefined) return false
      try {
        await writeFile(path, changed)
        return true
      } catch {
        return false
      }
    },
  }
}
