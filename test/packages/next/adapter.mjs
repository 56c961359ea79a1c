/** With any adapter, the build gives its pages other file names. */
export default { name: 'empty' }
