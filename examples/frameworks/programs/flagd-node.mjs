// Follows the flag set `app` with flagd's provider. The argument is the port.
// It prints one line of JSON with all values, and another whenever they change.
import { setTimeout } from 'node:timers/promises'
import { FlagdProvider } from '@openfeature/flagd-provider'
import { OpenFeature } from '@openfeature/server-sdk'

const options = { resolverType: 'in-process', host: '127.0.0.1', port: Number(process.argv[2]) }
await OpenFeature.setProviderAndWait(
  new FlagdProvider({ ...options, selector: 'app', deadlineMs: 120_000 }),
)
const client = OpenFeature.getClient()
const users = Array.from({ length: 100 }, (_, number) => ({ targetingKey: `user-${number}` }))

for (let last; ; await setTimeout(50)) {
  const title = await client.getStringDetails('title', '', { city: 'Zürich' })
  if (title.value !== last) {
    const variants = users.map((user) => client.getStringValue('rollout', '?', user))
    const rollout = (await Promise.all(variants)).join('')
    console.log(JSON.stringify({ title: title.value, metadata: title.flagMetadata, rollout }))
  }
  last = title.value
}
