export default { test: { include: ['suite.js'], testTimeout: 120_000, hookTimeout: 120_000 } }
