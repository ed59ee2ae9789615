// Bytes as items of queues, shared values and metadata, which are JSON: text if the bytes are
// UTF-8, and `{ base64 }` otherwise, as the command line stores them. Absent: the data of znodes,
// which are bytes already.
const { isUtf8 } = require('node:buffer')
const check = require('./check')
const { stringify } = require('./json')

/** Returns the JSON value from which all clients read these bytes. */
function fromBytes(data) {
  const bytes = Buffer.from(check.data('data', data))
  return isUtf8(bytes) ? bytes.toString() : { base64: bytes.toString('base64') }
}

/** Returns the bytes that were stored. For any other value this is its JSON, without whitespace. */
function toBytes(data) {
  if (typeof data === 'string') return Buffer.from(data)

  if (typeof data?.base64 === 'string' && Object.keys(data).length === 1) {
    // An object with the base64 of a text, or with something else, is an ordinary object.
    const bytes = Buffer.from(data.base64, 'base64')
    if (!isUtf8(bytes) && bytes.toString('base64') === data.base64) return bytes
  }

  return Buffer.from(stringify(check.json('data', data)))
}

module.exports = { fromBytes, toBytes }
