// Converts one file of a recipe to the body of a CommonJS module, for `quorate recipe build`.
//
// It runs in QuickJS, so authors need no tool. Every line keeps its number, so stacks need no
// source map. Not here: checking types (`tsc` does that), and finding the imported files.
import { transform } from 'sucrase'

const TYPESCRIPT = /\.[cm]?ts$/
const MODULE_SYNTAX = /(^|[;}\n])\s*(import|export)[\s{*'"]/
const REQUIRE = /\brequire\(\s*(['"])([^'"\n]+)\1\s*\)/g
const NAMESPACE = /^[ \t]*(export[ \t]+)?namespace[ \t]+[\w$.]+\s*\{/m

/** What Sucrase writes for `import()`. */
const DYNAMIC_IMPORT = /Promise\.resolve\(\)\.then\(\(\) => _interopRequireWildcard\w*\(require\(/

/** Throws an error with the line of the first match. */
function refuse(pattern, source, message) {
  const found = pattern.exec(source)
  if (!found) return

  const error = new SyntaxError(message)
  error.loc = { line: source.slice(0, found.index).split('\n').length }
  throw error
}

function toCommonJs(path, source) {
  if (path.endsWith('.json')) return `module.exports = (${source}\n)`

  const isTypeScript = TYPESCRIPT.test(path)
  if (!isTypeScript && !MODULE_SYNTAX.test(source)) return source

  // Sucrase would silently drop a namespace with all its values.
  if (isTypeScript) {
    refuse(NAMESPACE, source, 'a namespace is not supported; use a file, or `declare` it')
  }

  const transforms = isTypeScript ? ['typescript', 'imports'] : ['imports']
  const { code } = transform(source, { transforms, disableESTransforms: true })

  // A package may have one in a function that the recipe never calls.
  if (!path.includes('node_modules/')) {
    refuse(DYNAMIC_IMPORT, code, "import() is async, which a recipe can't be; import at the top")
  }
  return code
}

globalThis.__quorate.transform = (path, source) => {
  let code
  try {
    code = toCommonJs(path, source.replace(/^#!/, '//'))
  } catch (error) {
    const place = error.loc ? `${path}:${error.loc.line}` : path
    throw `${error.name}: ${error.message.replace(/ \(\d+:\d+\)$/, '')}\n    at ${place}`
  }

  // A match in a comment does no harm: a file that isn't found is an error only if it is loaded.
  const imports = Array.from(code.matchAll(REQUIRE), (match) => match[2])
  return JSON.stringify({ code, imports })
}
