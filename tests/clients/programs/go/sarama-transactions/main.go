// The steps of test_transactional_clients.py with sarama.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
)

const partitions = 3

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func main() {
	brokers, name := strings.Split(os.Args[1], ","), os.Args[2]
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Net.MaxOpenRequests = 1
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Transaction.ID = name
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	write := func(producer sarama.SyncProducer, value string) {
		must(producer.BeginTxn())
		for partition := range int32(partitions) {
			message := sarama.ProducerMessage{Topic: name, Partition: partition, Value: sarama.StringEncoder(value)}
			_, _, err := producer.SendMessage(&message)
			must(err)
		}
	}

	zombie, err := sarama.NewSyncProducer(brokers, config)
	must(err)
	write(zombie, "first")
	must(zombie.CommitTxn())
	write(zombie, "aborted")
	must(zombie.AbortTxn())
	write(zombie, "zombie")
	successor, err := sarama.NewSyncProducer(brokers, config)
	must(err)
	if err := zombie.CommitTxn(); err != nil {
		fmt.Println("fenced", err)
	}
	write(successor, "last")
	must(successor.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{name: {{Partition: 0, Offset: 1}}}, name))
	must(successor.CommitTxn())

	consumer, err := sarama.NewConsumer(brokers, config)
	must(err)
	for partition := range int32(partitions) {
		reader, err := consumer.ConsumePartition(name, partition, sarama.OffsetOldest)
		must(err)
		for message := range reader.Messages() {
			fmt.Println("read", partition, string(message.Value))
			if string(message.Value) == "last" {
				break
			}
		}
		// The open fetch of this partition would delay that of the next.
		reader.AsyncClose()
	}
}
