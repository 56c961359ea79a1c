import { cached } from '../../../data.js'

export const generateStaticParams = () => [{ id: 'built' }]

export default async function Page({ params }) {
  const [name] = (await params).id.split('-')
  return <output>{await cached(name)}</output>
}
