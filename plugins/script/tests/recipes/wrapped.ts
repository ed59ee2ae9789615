// The next version of `probe.ts`. Its migration puts each value below `items` into a list.
import { Failure, key, query, recipe, tree } from 'quorate/recipe'

export default recipe({
  name: 'probe',
  version: '2.0.0',
  stateVersion: 2,
  wants: { prices: { rights: ['read', 'write'], doc: 'the list of prices' } },
  sessions: 'all',
  onSessionClosed: ({ session }) => tree.put('closed', session),
  methods: { item: query({ key }, (args) => tree.get(`items/${args.key}`)) },

  migrate(from, cursor) {
    const page = tree.scan('items', { after: cursor?.value as string | undefined, limit: 20 })
    for (const { name, value } of page) {
      if (value === 'damaged') throw new Failure('conflict', `${name} is damaged`)
      tree.set(`items/${name}`, [from, value])
    }
    return page.at(-1)?.name
  },
})
