import { Suspense } from 'react'
import { cached } from '../../../data.js'

export const generateStaticParams = () => [{ id: 'built' }]

async function Value({ params }) {
  return <output>{await cached((await params).id)}</output>
}

/**
 * With `cacheComponents`, Next.js answers the first request from a static fallback shell, and renders the full page in
 * the background.
 */
export default function Page({ params }) {
  return (
    <Suspense>
      <Value params={params} />
    </Suspense>
  )
}
