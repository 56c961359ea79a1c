/** Loads a cluster's configuration with its `tls` section, and can add that section to a file that lacks it. */

import { appendFile } from 'node:fs/promises'
import type { ClusterConfig } from '../../../config/cluster-config.ts'
import { loadClusterConfig, parseClusterConfigAt, readBytes } from '../../../config/load.ts'
import type { TlsConfig } from '../../../config/tls.ts'
import {
  configuredWithTls,
  lacksTls,
  type Mode,
  TLS_SECTIONS,
  withTlsSection,
} from '../../../config/tls-section.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { checkedTextOfFile, encodingOf } from '../../../kernel/text/file-text.ts'

export interface SecureConfig {
  readonly config: ClusterConfig & { readonly tls: TlsConfig }
  /** The text of the `tls` section to add, if the file lacks that section. */
  readonly section?: string
  /**
   * Appends the `tls` section to the configuration file.
   * @returns false if the file could not be edited, so that the user must add the section by hand
   */
  readonly addSection?: () => Promise<boolean>
}

/** @throws CacheError CONFIGURATION when the file cannot be read, or naming each mistake in it */
export async function secureConfig(path: string, mode: Mode = 'required'): Promise<SecureConfig> {
  const bytes = await readBytes(path)
  const text = checkedTextOfFile(bytes, path)
  if (!lacksTls(text)) {
    const { tls, ...config } = await loadClusterConfig(path)
    if (tls === undefined) throw new CacheError('CONFIGURATION', `${path} has no \`tls\` section`)
    return { config: { ...config, tls } }
  }
  // Parse the file as if it already had the `tls` section. Without TLS, validation would reject any node whose address
  // is on another machine.
  const { tls, ...config } = parseClusterConfigAt(configuredWithTls(text, mode), path)
  return {
    config: { ...config, tls: tls as TlsConfig },
    section: TLS_SECTIONS[mode].text,
    addSection: async () => {
      // Edit the file only if it is UTF-8. A file in another encoding is left unchanged.
      const changed = encodingOf(bytes) === 'utf-8' ? withTlsSection(text, mode) : undefined
      if (changed === undefined) return false
      try {
        await appendFile(path, changed.slice(text.length))
        return true
      } catch {
        return false
      }
    },
  }
}
