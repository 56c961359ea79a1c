/** Prints a line of progress or results to standard output. */

export function say(text: string): void {
  process.stdout.write(`${text}\n`)
}
