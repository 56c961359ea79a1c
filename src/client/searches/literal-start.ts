/** Returns the literal text before the first wildcard of a glob pattern. `isWhole` is true if there is no wildcard. */
export function literalStart(glob: string): { readonly prefix: string; readonly isWhole: boolean } {
  const [literal = ''] = /^(?:[^*?[\\]|\\.)*/su.exec(glob) ?? []
  return { prefix: literal.replaceAll(/\\(.)/gsu, '$1'), isWhole: literal === glob }
}
