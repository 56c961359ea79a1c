/**
 * Shows the environment variable NOTE, so that a test can tell whether this page was rendered during the build or at
 * run time. NOTE is set only during the build.
 */
export default function Page() {
  return <output>{String(process.env.NOTE)}</output>
}
