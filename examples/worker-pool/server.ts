// A worker's HTTP port. `POST /orders/PARTITION/ITEM` is accepted by the partition's owner, and any
// other worker redirects to it. Absent: finding the owner, which the routing table does.
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { PartitionOwner } from 'quorate'
import { append } from './orders.js'

type Route = (partition: number) => PartitionOwner | null

/** Listens on a free port of this machine, and prints its address. */
export async function listen(id: string, route: Route) {
  const server = createServer(async (request, response) => {
    const match = /^\/orders\/(\d{1,4})\/([\w-]+)$/.exec(request.url ?? '')
    if (request.method !== 'POST' || !match) {
      return response.writeHead(404).end('use POST /orders/PARTITION/ITEM\n')
    }

    try {
      const partition = Number(match[1])
      const owner = route(partition)
      if (!owner) throw new Error(`partition ${partition} has no owner`)
      if (owner.member.id !== id) {
        const { url } = owner.member.meta as { url: string }
        return response.writeHead(307, { location: url + request.url }).end()
      }

      await append(partition, match[2])
      response.writeHead(202).end(`accepted by ${id}\n`)
    } catch (error) {
      response.writeHead(503).end(`${error}\n`)
    }
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')

  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  console.log(`${id} listens on ${url}`)
  return { url, close: () => server.close() }
}
