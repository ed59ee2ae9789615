// Connecting. Absent: the connection string, which the client reads.
const native = require('./native')
const { finish, queue, unwrap } = require('./calls')
const check = require('./check')
const { Client } = require('./client')

const tlsOptions = {
  caFile: check.file,
  ca: check.data,
  certFile: check.file,
  cert: check.data,
  keyFile: check.file,
  key: check.data,
  serverName: check.text,
}

/** Reads the id of a cluster: 32 hex digits. */
function clusterId(name, value) {
  if (/^[0-9a-f]{32}$/i.test(check.text(name, value))) return Buffer.from(value, 'hex')
  throw check.refuse(RangeError, name, 'must have 32 hex digits, as in the status of the cluster')
}

function credentials(name, value) {
  if (!Array.isArray(value)) throw check.refuse(TypeError, name, 'must be an array of objects with scheme and secret')
  return value.map((one) => {
    const { scheme, secret } = check.options(one, { scheme: check.text, secret: check.data }, name)
    return { scheme: check.text('scheme', scheme), secret: check.data('secret', secret) }
  })
}

const connectOptions = {
  context: check.text,
  timeoutMs: check.positive,
  operationTimeoutMs: check.positive,
  connectTimeoutMs: check.positive,
  sessionless: check.flag,
  reopen: check.flag,
  token: check.text,
  digest: check.data,
  credentials,
  cluster: clusterId,
  tls: (name, value) => check.options(value, tlsOptions, name),
  signal: check.signal,
}

function read(target, options) {
  if (typeof target === 'object' && target !== null && options === undefined) [target, options] = [undefined, target]
  if (target !== undefined) check.text('target', target)
  const { token, digest, signal, ...all } = check.options(options, connectOptions)
  // A secret that was read from a file often ends with a newline.
  if (token) all.credentials = [...(all.credentials ?? []), { scheme: 'token', secret: Buffer.from(token.trim()) }]
  if (digest) all.credentials = [...(all.credentials ?? []), { scheme: 'digest', secret: digest }]
  return { target, options: all, signal }
}

/**
 * Connects, and waits for the session. Without a connection string the environment and the contexts of the command line
 * name the cluster.
 */
async function connect(target, options) {
  const all = read(target, options)
  return new Client(await finish(native.Client.connect(queue, all.target, all.options), all.signal))
}

/** Connects in the background: operations wait for the session. */
function connectLazy(target, options) {
  const all = read(target, options)
  return new Client(unwrap(native.Client.connectLazy(all.target, all.options)))
}

module.exports = { connect, connectLazy }
