/**
 * Shows the environment variable NOTE, which is set only during the build. The output therefore reveals whether the
 * page comes from the build or was rendered again at run time.
 */
export default function Page() {
  return <output>{String(process.env.NOTE)}</output>
}
