/**
 * Runs one Vendure server. Usage: `server.cjs DATABASE_URL create|use`. If CACHE_NODES is not set, the server uses
 * Vendure's default cache.
 */

process.env.VENDURE_DISABLE_TELEMETRY = 'true'

const { bootstrap, DefaultLogger, LogLevel } = require('@vendure/core')

process.on('disconnect', () => process.exit())

void bootstrap({
  apiOptions: { hostname: '127.0.0.1', port: 0 },
  // Cache sessions for a day, so that no test passes merely because a cached session has expired.
  authOptions: { tokenMethod: 'bearer', sessionCacheTTL: '1d' },
  dbConnectionOptions: { type: 'postgres', url: process.argv[2], synchronize: process.argv[3] === 'create' },
  paymentOptions: { paymentMethodHandlers: [] },
  logger: new DefaultLogger({ level: LogLevel.Error }),
  ...(process.env.CACHE_NODES && require('./built/system-options.js')),
}).then((app) => process.send(app.getHttpServer().address().port))
