// Two workers share the items of a queue. An item that fails is tried again.
//> 3 images are done after 4 attempts
import { connect } from 'quorate'

const client = await connect()
const queue = client.queue('images')
await queue.putAll([{ data: { image: 1 } }, { data: { image: 2 } }, { data: { image: 3 } }])

const done = new Set()
const finished = new AbortController()
let attempts = 0

function resize(job) {
  attempts++
  if (job.data.image === 2 && job.attempts === 1) throw new Error('the disk is full')
  done.add(job.data.image)
}

async function work() {
  while (!finished.signal.aborted) {
    try {
      await queue.withJob({ signal: finished.signal }, resize)
    } catch {
      // The queue has the reason, and tries the item again after a delay.
    }
    if (done.size === 3) finished.abort()
  }
}

await Promise.all([work(), work()])
console.log(`${done.size} images are done after ${attempts} attempts`)
await client.close()
