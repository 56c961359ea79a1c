/**
 * Parses a command-line option with several values. Users either repeat the option or separate the values by commas.
 * Spaces are not supported as separators, because the option would then swallow a following argument, such as `node1`
 * in `node info -a host:port node1`.
 */

export function listed(text: string, before: readonly string[] | undefined): readonly string[] {
  return [
    ...(before ?? []),
    ...text
      .split(',')
      .map((one) => one.trim())
      .filter((one) => one !== ''),
  ]
}
