import { Suspense } from 'react'
import { cached } from '../../data.js'

async function Value({ searchParams }) {
  const { name } = await searchParams
  // The argument makes the key longer than ringcache allows.
  return <output>{await cached(name, 'x'.repeat(5000))}</output>
}

export default function Page({ searchParams }) {
  return (
    <Suspense>
      <Value searchParams={searchParams} />
    </Suspense>
  )
}
