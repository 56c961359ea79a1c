export { default, getStaticProps } from '../classic/[id].js'

export const getStaticPaths = () => ({ paths: ['/fixed/built'], fallback: false })
