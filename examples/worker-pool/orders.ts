// Stands in for a log such as Kafka: each partition is a file in the current folder, each line an
// order, and the number of a line its offset. It knows nothing of Quorate.
import { appendFile, readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'

export interface Order {
  partition: number
  offset: number
  item: string
}

/** How long to wait at the end of a file before reading it again. */
const pollMs = 100

/** Returns the complete lines of a partition. */
async function read(partition: number): Promise<string[]> {
  const text = await readFile(`orders-${partition}.log`, { encoding: 'utf8', flag: 'a+' })
  return text.split(/\r?\n/).slice(0, -1)
}

/** Yields the orders of a partition from an offset on, also future ones, until it is aborted. */
export async function* follow(partition: number, from: number, signal: AbortSignal) {
  let items: string[] = []
  let offset = from
  while (!signal.aborted) {
    if (offset < items.length) {
      yield { partition, offset, item: items[offset] }
      offset += 1
    } else {
      await sleep(pollMs)
      items = await read(partition)
    }
  }
}

/** Adds an order to the end of a partition. */
export async function append(partition: number, item: string): Promise<void> {
  await appendFile(`orders-${partition}.log`, `${item}\n`)
}

/** Does the work for an order. A real store would refuse the epoch of an earlier owner. */
export async function ship(order: Order, worker: string, epoch: bigint): Promise<void> {
  const line = JSON.stringify({ ...order, worker, epoch: Number(epoch) })
  await appendFile('shipped.log', `${line}\n`)
}
