// A real nginx in front of a node, with the configuration that docs/console.md shows, and with a password.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { accessSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { eventually } from './setup.mjs'

export const PASSWORD = { username: 'ann', password: 'secret' }

/** @param {string} node The URL of the node's HTTP port. @param {string} folder */
function configuration(node, folder) {
  const manual = readFileSync(path.join(import.meta.dirname, '../../docs/console.md'), 'utf8')
  const [, location] = /```nginx\n([^`]*)```/.exec(manual) ?? []
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((use) => `${use}_temp_path ${folder};`)
  return `
    daemon off; master_process off; pid ${folder}/pid; ${process.getuid?.() === 0 ? 'user root;' : ''}
    events {}
    http {
      access_log off; ${temporary.join(' ')}
      server {
        listen unix:${folder}/socket;
        auth_basic Quorate; auth_basic_user_file ${folder}/passwords;
        ${location.replace('http://127.0.0.1:9181', node)}
      }
    }`
}

/**
 * Starts nginx. It can't choose a free port itself, so it listens on a socket, to which a free port leads.
 * @param {string} node
 */
export async function startNginx(node) {
  const folder = mkdtempSync(path.join(tmpdir(), 'quorate-nginx-'))
  const file = (/** @type {string} */ name) => path.join(folder, name)
  writeFileSync(file('nginx.conf'), configuration(node, folder))
  writeFileSync(file('passwords'), `${PASSWORD.username}:{PLAIN}${PASSWORD.password}\n`)

  const args = ['-p', folder, '-e', 'stderr', '-c', file('nginx.conf')]
  const nginx = spawn(process.env.QUORATE_NGINX ?? 'nginx', args, { stdio: ['ignore', 'ignore', 'inherit'] })
  const ended = once(nginx, 'close')
  await eventually(async () => accessSync(file('socket')))

  const port = createServer((near) => {
    const far = connect(file('socket'))
    near.on('error', () => far.destroy()).pipe(far)
    far.on('error', () => near.destroy()).pipe(near)
  })
  await once(port.listen(0, '127.0.0.1'), 'listening')

  const stop = async () => {
    port.close()
    nginx.kill('SIGKILL')
    await ended
    rmSync(folder, { recursive: true, force: true })
  }
  return {
    url: `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (port.address()).port}/quorate`,
    stop,
  }
}
