// A worker of the pool. It processes the partitions that it owns, routes orders to their owners,
// and is a candidate for planning. Absent: the files (`orders.ts`) and HTTP (`server.ts`).
import { type ActivePartition, connect } from 'quorate'
import { follow, ship } from './orders.js'
import { keepTenantsTogether } from './planner.js'
import { listen } from './server.js'

async function consume(owned: ActivePartition): Promise<void> {
  for await (const order of follow(owned.partition, Number(owned.offset ?? 0), owned.signal)) {
    await ship(order, id, owned.epoch)
    await owned.commit(order.offset + 1)
  }
}

const id = process.argv[2] ?? 'w1'
const client = await connect({ connectTimeoutMs: 60_000 })
const shop = client.assignment('shop')
const table = await shop.table()
const server = await listen(id, (partition) => table.ownerOf('orders', partition))

// SIGTERM ends both loops. Each partition is handed over when its function has returned.
await Promise.all([
  shop.member(id, { meta: { url: server.url } }).run(consume),
  shop.planWith(keepTenantsTogether, { name: 'tenants' }),
])
server.close()
await client.close()
