/**
 * Parses options with several values: the option is repeated, or its values are separated by commas. Values separated
 * by spaces are not supported, because the option would swallow a following argument (`node info -a host:port node1`).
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
