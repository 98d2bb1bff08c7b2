// The steps of test_transactional_clients.py with franz-go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

const partitions = 3

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func main() {
	ctx, seeds, name := context.Background(), kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), os.Args[2]
	options := []kgo.Opt{seeds, kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	send := func(client *kgo.Client, value string) {
		for partition := range int32(partitions) {
			must(client.ProduceSync(ctx, &kgo.Record{Topic: name, Partition: partition, Value: []byte(value)}).FirstErr())
		}
	}

	zombie, err := kgo.NewClient(options...)
	must(err)
	must(zombie.BeginTransaction())
	send(zombie, "first")
	must(zombie.EndTransaction(ctx, kgo.TryCommit))
	must(zombie.BeginTransaction())
	send(zombie, "aborted")
	must(zombie.EndTransaction(ctx, kgo.TryAbort))
	must(zombie.BeginTransaction())
	send(zombie, "zombie")

	// franz-go commits only offsets that a session has consumed: that of "first" in each partition.
	successor, err := kgo.NewGroupTransactSession(append(options, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	must(err)
	for read := 0; read < partitions; {
		fetches := successor.PollFetches(ctx)
		must(fetches.Err())
		read += fetches.NumRecords()
	}
	must(successor.Begin())
	send(successor.Client(), "last")
	if err := zombie.EndTransaction(ctx, kgo.TryCommit); err != nil {
		fmt.Println("fenced", err)
	}
	committed, err := successor.End(ctx, kgo.TryCommit)
	must(err)
	if !committed {
		log.Panic("the session has aborted")
	}
	successor.Close()

	consumer, err := kgo.NewClient(seeds, kgo.ConsumeTopics(name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	must(err)
	for ended := 0; ended < partitions; {
		fetches := consumer.PollFetches(ctx)
		must(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Println("read", record.Partition, string(record.Value))
			if string(record.Value) == "last" {
				ended++
			}
		}
	}
}
