// Makes packages that install without Rust: node scripts/pack.js NATIVE_PART FOLDER. `quorate` has the JavaScript, and
// a package for this platform the native part. Absent: building the native part, and publishing.
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')

const home = path.join(__dirname, '..')
const [nativePart, folder] = process.argv.slice(2).map((argument) => path.resolve(argument))
const manifest = JSON.parse(fs.readFileSync(path.join(home, 'package.json'), 'utf8'))
const platform = `quorate-${process.platform}-${process.arch}`
// The platforms of a release. npm has one `quorate` for all of them, and picks from its list.
const released = ['darwin-arm64', 'linux-arm64', 'linux-x64', 'win32-x64']
const platforms = [...released.map((name) => `quorate-${name}`), platform]
const work = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-pack-'))

/** Writes the manifest of a package, and packs its folder. */
function pack(source, content) {
  fs.writeFileSync(path.join(source, 'package.json'), `${JSON.stringify(content, null, 2)}\n`)
  // On Windows npm is a script, which only a shell starts.
  const options = { cwd: source, stdio: 'inherit', shell: process.platform === 'win32' }
  execFileSync('npm', ['pack', '--silent', '--pack-destination', folder], options)
}

try {
  fs.mkdirSync(folder, { recursive: true })
  const { name, version, description, license, repository, engines } = manifest

  const main = path.join(work, name)
  fs.mkdirSync(main)
  const entries = fs
    .readdirSync(home)
    .filter((entry) => /^(index|openfeature|testing)\.|^(lib|types|web|README\.md)$/.test(entry))
  for (const entry of entries) fs.cpSync(path.join(home, entry), path.join(main, entry), { recursive: true })
  // Without the install script, which builds the native part from the sources.
  const { scripts, ...rest } = manifest
  fs.copyFileSync(path.join(home, '../LICENSE'), path.join(main, 'LICENSE'))
  pack(main, { ...rest, optionalDependencies: Object.fromEntries(platforms.map((name) => [name, version])) })

  const native = path.join(work, platform)
  fs.mkdirSync(native)
  fs.copyFileSync(nativePart, path.join(native, 'quorate.node'))
  fs.copyFileSync(path.join(home, '../LICENSE'), path.join(native, 'LICENSE'))
  pack(native, {
    name: platform,
    version,
    description: `${description} (native part for ${process.platform}-${process.arch})`,
    license,
    repository,
    engines,
    main: 'quorate.node',
    files: ['quorate.node'],
    os: [process.platform],
    cpu: [process.arch],
    ...(process.platform === 'linux' && { libc: ['glibc'] }),
  })
} finally {
  fs.rmSync(work, { recursive: true })
}
