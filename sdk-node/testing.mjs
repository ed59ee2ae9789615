// `testing.js` for ESM.
import testing from './testing.js'

export const { findServer, simulate, startServer } = testing
