/**
 * Substitutes environment variables in the values of a configuration, as Docker Compose does: `${NAME}`,
 * `${NAME:-default}` and `${NAME-default}`. `$${` produces a literal `${`, and any other dollar sign is kept as it is.
 */

export type Variables = Readonly<Record<string, string | undefined>>

const REFERENCE = /\$?\$\{[^}]*\}?/g
const PARTS = /^\$\{([A-Za-z_]\w*)(?:(:?)-(.*))?\}$/s

/** Replaces the variables in `text`. The messages in `mistakes` name variables, but never contain their values. */
export function substitute(text: string, variables: Variables): { value: string; mistakes: string[] } {
  const mistakes: string[] = []
  const value = text.replace(REFERENCE, (reference) => {
    if (reference.startsWith('$$')) return reference.slice(1)
    const [, name = '', colon, otherwise] = PARTS.exec(reference) ?? []
    if (name === '' || otherwise?.includes('${')) {
      mistakes.push(
        `${reference} is not a valid variable reference: write \${NAME} or \${NAME:-default}, without nested variables, or $\${ for the characters \${`,
      )
      return ''
    }
    const found = variables[name]
    if (found !== undefined && (found !== '' || colon === '')) return found
    if (otherwise !== undefined) return otherwise
    const state = found === '' ? 'is empty' : 'is not set'
    mistakes.push(`the environment variable ${name} ${state}: set it, or add a default: \${${name}:-default}`)
    return ''
  })
  return { value, mistakes }
}
