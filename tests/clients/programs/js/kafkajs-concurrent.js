// Ten concurrent sends of an idempotent producer. Prints the values of those that were acknowledged.
const { Kafka, logLevel } = require('kafkajs')

const [bootstrap, topic] = process.argv.slice(2)

async function main() {
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING })
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  const send = async value => {
    await producer.send({ topic, messages: [{ value }] })
    console.log(value)
  }
  await Promise.allSettled(Array.from({ length: 10 }, (_, n) => send(`value-${n}`)))
  // After a broken connection, `disconnect` leaves a socket open.
  process.exit()
}

main()
