/** An empty Next.js adapter. Configuring any adapter makes the build use different file names for its pages. */
export default { name: 'empty' }
