/**
 * Shows the variable NOTE, which is set only during the build, so the output reveals whether the page was rendered
 * again.
 */
export default function Page() {
  return <output>{String(process.env.NOTE)}</output>
}
