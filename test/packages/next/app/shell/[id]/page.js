import { Suspense } from 'react'
import { cached } from '../../../data.js'

export const generateStaticParams = () => [{ id: 'built' }]

async function Value({ params }) {
  return <output>{await cached((await params).id)}</output>
}

/** With `cacheComponents`, the first request gets a shell, and the whole page is rendered in the background. */
export default function Page({ params }) {
  return (
    <Suspense>
      <Value params={params} />
    </Suspense>
  )
}
