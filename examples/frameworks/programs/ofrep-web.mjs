// Follows a flag set with OpenFeature's provider for web pages. The argument is its address.
// It prints one line of JSON with the title, and another whenever that changes.
import { setTimeout } from 'node:timers/promises'
import { OFREPWebProvider } from '@openfeature/ofrep-web-provider'
import { OpenFeature } from '@openfeature/web-sdk'

await OpenFeature.setContext({ targetingKey: 'ann', city: 'Zürich' })
await OpenFeature.setProviderAndWait(
  new OFREPWebProvider({ baseUrl: process.argv[2], pollInterval: 100, timeoutMs: 120_000 }),
)

for (let last; ; await setTimeout(50)) {
  const title = OpenFeature.getClient().getStringDetails('title', '')
  if (title.value !== last) {
    console.log(JSON.stringify({ title: title.value, metadata: title.flagMetadata }))
  }
  last = title.value
}
