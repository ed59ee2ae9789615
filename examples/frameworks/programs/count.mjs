// A program for bundlers: it adds one to a counter, and prints the sum.
import { connect } from 'quorate'

async function main() {
  const client = await connect()
  console.log(`count ${await client.counter('runs').add(1)}`)
  await client.close()
}

main()
