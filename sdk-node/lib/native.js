// Loads the native part: the one that `scripts/install.js` has built, or that of the prebuilt package for this
// platform. Absent: building it.

/** Returns the error for a bundle that contains this package, and so can't find the native part. */
function bundled(cause) {
  return new Error(
    "quorate has a native part, so it can't be bundled. Mark it as external, and install it beside the bundle. " +
      "esbuild: --external:quorate. webpack: externals: { quorate: 'commonjs quorate' }. " +
      "Next.js: serverExternalPackages: ['quorate'] in next.config.js.",
    { cause },
  )
}

// A bundle in the format ESM has no `__filename`, and can't `require` anything.
if (typeof __filename !== 'string') throw bundled()

const { existsSync } = require('node:fs')
const path = require('node:path')

const built = path.join(__dirname, '..', 'quorate.node')
const prebuilt = `quorate-${process.platform}-${process.arch}`

function load() {
  try {
    return existsSync(built) ? require(built) : require(prebuilt)
  } catch (cause) {
    if (!existsSync(path.join(__dirname, 'native.js'))) throw bundled(cause)
    if (cause.code === 'MODULE_NOT_FOUND' && cause.message.includes(prebuilt)) {
      throw new Error(
        `quorate: the native part is missing: there is neither ${built} nor the package ${prebuilt}. ` +
          'Install quorate again without --omit=optional. From archives, install both packages with one command. ' +
          'If there is no such package for this platform, install ' +
          'Rust (https://rustup.rs) and run `npm install` with the folder sdk-node of a checkout of Quorate.',
        { cause },
      )
    }
    throw new Error(
      `quorate: the native part can't be loaded: ${cause.message}. It may be built for another platform, Node ` +
        `version or C library than those of this machine (${prebuilt}, Node ${process.version}): ` +
        'install quorate again on this machine.',
      { cause },
    )
  }
}

module.exports = load()
