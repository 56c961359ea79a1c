/**
 * Asks the npm registry for known vulnerabilities of the production dependencies. A missing answer gives only a notice
 * and does not fail the check, because mirrors often cannot answer and a machine may be offline.
 */

import { spawnSync } from 'node:child_process'

export interface AuditAnswer {
  readonly problems: readonly string[]
  /** The reason why the audit could not be performed. */
  readonly notice?: string
}

const TIMEOUT_MS = 8000
const OUTPUT_BYTES_MAX = 64 * 1024 * 1024

interface Advisory {
  readonly title: string
  readonly url: string
  /** The range of affected package versions. */
  readonly range: string
}

interface NpmAudit {
  readonly vulnerabilities?: Readonly<
    Record<
      string,
      {
        readonly severity: string
        /** The package's own advisories, or the names of the dependencies that make it vulnerable. */
        readonly via: readonly (string | Advisory)[]
      }
    >
  >
  readonly message?: string
  readonly error?: { readonly summary?: string }
}

export function askForVulnerabilities(root: string): AuditAnswer {
  const options = ['audit', '--omit=dev', '--json', '--fetch-retries=0', `--fetch-timeout=${TIMEOUT_MS}`]
  // npm is started through Node.js, with the path that `npm run` sets, because on Windows the `npm` command is a script
  // that needs a shell.
  const npm = process.env['npm_execpath']
  const [program, args] = npm === undefined ? ['npm', options] : [process.execPath, [npm, ...options]]
  const { stdout, error } = spawnSync(program, args, {
    cwd: root,
    encoding: 'utf8',
    timeout: TIMEOUT_MS,
    maxBuffer: OUTPUT_BYTES_MAX,
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  if (error !== undefined) return unanswered(error.message)
  return readAnswer(stdout)
}

/**
 * Converts the output of `npm audit --json` into a list of problems.
 * @param output the text that the command printed
 */
export function readAnswer(output: string): AuditAnswer {
  let answer: NpmAudit
  try {
    answer = JSON.parse(output) as NpmAudit
  } catch {
    return unanswered('npm audit printed no JSON')
  }
  const { vulnerabilities, message, error } = answer
  if (vulnerabilities === undefined) return unanswered(message ?? error?.summary ?? 'no answer')
  const problems = Object.entries(vulnerabilities).map(([name, { severity, via }]) => {
    const reasons = via.map((one) =>
      typeof one === 'string' ? `through ${one}` : `${one.title} (${one.range}) ${one.url}`,
    )
    return `${name} has a known vulnerability (${severity}): ${reasons.join('; ')}`
  })
  return { problems }
}

function unanswered(reason: string): AuditAnswer {
  return { problems: [], notice: `not checked: the registry does not tell known vulnerabilities (${reason})` }
}
