// The public API for CommonJS; `index.mjs` has the same for ESM, and `index.d.ts` describes it.
// The native part comes first, because it explains what to do in a bundle.
require('./lib/native')
const { fromBytes, toBytes } = require('./lib/bytes')
const { Client } = require('./lib/client')
const { connect, connectLazy } = require('./lib/connect')
const { classes } = require('./lib/errors')
const { compare, steps } = require('./lib/steps')

module.exports = { ...classes, Client, compare, connect, connectLazy, fromBytes, step: steps, toBytes }
