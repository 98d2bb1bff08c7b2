// The steps of test_transactional_clients.py with kafkajs.
const { Kafka, logLevel } = require('kafkajs')
const [bootstrap, name] = process.argv.slice(2)
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING })
const partitions = [0, 1, 2]
async function start() {
  const producer = kafka.producer({ transactionalId: name, idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  return producer
}
async function write(producer, value) {
  const transaction = await producer.transaction()
  await transaction.send({ topic: name, messages: partitions.map(partition => ({ partition, value })) })
  return transaction
}
async function main() {
  const zombie = await start()
  await (await write(zombie, 'first')).commit()
  await (await write(zombie, 'aborted')).abort()
  const open = await write(zombie, 'zombie')
  const last = await write(await start(), 'last')
  await open.commit().catch(error => console.log('fenced', error.type))
  await last.sendOffsets({ consumerGroupId: name, topics: [{ topic: name, partitions: [{ partition: 0, offset: '1' }] }] })
  await last.commit()

  const consumer = kafka.consumer({ groupId: name + '-reader', readUncommitted: false, maxWaitTimeInMs: 200 })
  await consumer.connect()
  await consumer.subscribe({ topics: [name], fromBeginning: true })
  let ended = 0
  await consumer.run({ eachMessage: async ({ partition, message }) => {
    console.log(`read ${partition} ${message.value}`)
    if (message.value.toString() === 'last' && ++ended === partitions.length) process.exit(0)
  } })
}
main().catch(error => { console.error('failed:', error); process.exit(1) })
