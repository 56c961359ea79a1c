import { Suspense } from 'react'
import { cached } from '../../data.js'

async function Value({ searchParams }) {
  const { name } = await searchParams
  // The padding argument makes the cache key exceed ringcache's maximum key length.
  return <output>{await cached(name, 'x'.repeat(5000))}</output>
}

export default function Page({ searchParams }) {
  return (
    <Suspense>
      <Value searchParams={searchParams} />
    </Suspense>
  )
}
