// Packs as several platforms, collects a release, and installs it with npm, without a registry.
// Small files stand in for the native parts and the server.
const assert = require('node:assert/strict')
const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { version } = require('../package.json')

const root = path.join(__dirname, '..')
const work = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-release-'))
const built = path.join(work, 'built')
const env = {
  ...process.env,
  npm_config_cache: path.join(work, 'cache'),
  npm_config_offline: 'true',
  npm_config_update_notifier: 'false',
}

/** Writes a file, and the folders above it. */
function write(file, text) {
  fs.mkdirSync(path.dirname(file), { recursive: true })
  fs.writeFileSync(file, text, { mode: 0o755 })
}

/** Runs `pack.js` as it runs on another machine. */
function packSdk(platform, arch) {
  const pretend = path.join(work, 'pretend.js')
  const properties = { platform: { value: platform }, arch: { value: arch } }
  write(pretend, `Object.defineProperties(process, ${JSON.stringify(properties)})`)

  const folder = path.join(built, `${platform}-${arch}`)
  const args = ['--require', pretend, 'scripts/pack.js', pretend, folder]
  execFileSync(process.execPath, args, { cwd: root, env })
}

/** Makes a package like that of `cargo xtask dist server`. Its program prints its arguments. */
function packServer(arch) {
  const name = `quorate-server-linux-${arch}`
  const source = path.join(work, name)
  const manifest = { name, version, os: ['linux'], cpu: [arch], bin: { quorate: 'bin/quorate' } }
  write(path.join(source, 'package/package.json'), JSON.stringify(manifest))
  write(path.join(source, 'package/bin/quorate'), `#!/bin/sh\necho ${arch} "$@"\nexit 7\n`)

  const archive = path.join(built, `linux-${arch}`, `${name}-${version}.tgz`)
  execFileSync('tar', ['-czf', archive, 'package'], { cwd: source })
}

/** Collects a release from a copy of the packages, which `change` can damage. */
function collect(change) {
  const folder = fs.mkdtempSync(path.join(work, 'run-'))
  const packages = path.join(folder, 'packages')
  fs.cpSync(built, packages, { recursive: true })
  change?.(packages)

  const script = path.join(root, '../packaging/release/collect.sh')
  const options = { cwd: folder, env, encoding: 'utf8' }
  const { status, stderr } = spawnSync('bash', [script, 'packages', 'dist'], options)
  return { status, stderr, release: path.join(folder, 'dist') }
}

before(() => {
  packSdk('darwin', 'arm64')
  for (const arch of ['x64', 'arm64']) {
    packSdk('linux', arch)
    packServer(arch)
  }
  // As Windows, `pack.js` would need that system's shell.
  write(path.join(built, `windows/quorate-win32-x64-${version}.tgz`), '')
})

after(() => fs.rmSync(work, { recursive: true }))

test('a release has all platforms, and its packages find those of this machine', () => {
  const { status, stderr, release } = collect()
  assert.equal(status, 0, stderr)
  const sums = execFileSync('sha256sum', ['--check', 'SHA256SUMS'], { cwd: release })
  assert.equal(sums.toString().match(/: OK$/gm).length, 8)

  const app = path.join(work, 'app')
  write(path.join(app, 'package.json'), '{}')
  const mains = ['quorate', 'quorate-server']
  const names = mains.flatMap((name) => [name, `${name}-linux-${process.arch}`])
  const archives = names.map((name) => path.join(release, `${name}-${version}.tgz`))
  execFileSync('npm', ['install', '--no-audit', '--no-fund', ...archives], { cwd: app, env })

  const { optionalDependencies } = require(path.join(app, 'node_modules/quorate/package.json'))
  const platforms = ['darwin-arm64', 'linux-arm64', 'linux-x64', 'win32-x64']
  const expected = platforms.map((name) => [`quorate-${name}`, version])
  assert.deepEqual(Object.entries(optionalDependencies), expected)

  // npm starts commands through a link.
  const command = path.join(work, 'quorate')
  fs.symlinkSync(path.join(app, 'node_modules/quorate-server/quorate'), command)
  const run = () => spawnSync(command, ['dev', 'a  b'], { encoding: 'utf8' })
  const started = run()
  assert.deepEqual([started.status, started.stdout], [7, `${process.arch} dev a  b\n`])

  const program = path.join(app, `node_modules/quorate-server-linux-${process.arch}`)
  fs.rmSync(program, { recursive: true })
  assert.match(run().stderr, /the program for this machine is missing/)
})

test('files of the same name must have the same contents', () => {
  const { status, stderr } = collect((packages) => {
    for (const name of ['linux-x64', 'linux-arm64']) {
      write(path.join(packages, name, 'quorate.oci.tar'), name)
    }
  })
  assert.equal(status, 1)
  assert.match(stderr, /quorate\.oci\.tar differs between platforms/)
})

test('a release without the package of a platform is refused', () => {
  const { status, stderr } = collect((packages) => {
    fs.rmSync(path.join(packages, 'windows'), { recursive: true })
  })
  assert.equal(status, 1)
  assert.match(stderr, /quorate needs quorate-win32-x64/)
})
