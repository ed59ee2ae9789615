// A program that uses the types as users do. It is only checked, with `tsc --strict`, and never run.
import { OpenFeature } from '@openfeature/server-sdk'
import { type Change, type ClusterStatus, compare, connect, type Lease, NoNodeError, QuorateError, step } from 'quorate'
import { QuorateProvider } from 'quorate/openfeature'
import { startServer } from 'quorate/testing'

await using server = await startServer({ nodes: 1 })
await using client = await connect(server.target, { timeoutMs: 10_000, tls: { caFile: 'ca.pem' } })
await connect()
await connect({ context: 'staging' })

const { data, stat } = await client.get('/rate', { local: true })
const version: number = stat.version
const mzxid: bigint = stat.mzxid
const text: string = data.toString()
await client.set('/rate', text, { version, signal: AbortSignal.timeout(1000) })

for await (const change of client.watch('/shop', { recursive: true, since: mzxid })) {
  const seen: Change = change
  if (seen.kind === 'Resync') break
}
for await (const child of client.childNodes('/shop', { withData: true })) {
  const value: Buffer = child.data
  // @ts-expect-error: only with `withStat`
  child.stat
  void value
}

async function save(lease: Lease): Promise<number> {
  const { succeeded } = await client.txn({
    when: [compare.exists('/report')],
    steps: [step.guard(lease), step.set('/report', 'done')],
    orElse: [step.create('/report', 'done', { mode: 'ephemeral' })],
  })
  return succeeded ? 1 : 0
}
const saved: number = await client.withLock('report', {}, save)
const lease = await client.tryLock(['a', 'b'])
// @ts-expect-error: it may be null
lease.release()
await lease?.release()

interface Mail {
  to: string
}
const job = await client.queue('mail').take<Mail>({ visibilityMs: 5000 })
const to: string = job.data.to
const count: bigint = await client.counter('visits').add(1)
const leader = await client.election('leader').leader()
const status: ClusterStatus = await client.admin.status()
void [saved, to, count, leader?.data, status.members[0]?.appliedZxid]

const flags = await client.flags('app', { cache: 'cache', context: { targetingKey: 'ann', plan: 'pro' } })
const checkout: boolean = flags.bool('checkout', false)
const size: { width: number } = flags.snapshot().json('size', { width: 1 }, { context: { since: new Date(), id: 1n } })
for await (const names of flags.changes) {
  const changed: string[] = names
  void [changed, checkout, size, flags.status.version]
}
// @ts-expect-error: a switch has a switch as its default
flags.bool('checkout', 'off')
OpenFeature.setProvider(new QuorateProvider(flags, { timeoutMs: 1000 }))

try {
  // @ts-expect-error: a path is text
  await client.get(5)
} catch (error) {
  if (error instanceof NoNodeError) console.log(error.path, error.maybeApplied)
  else if (!(error instanceof QuorateError)) throw error
}
