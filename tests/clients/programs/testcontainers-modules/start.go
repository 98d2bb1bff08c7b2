// Starts an image with Testcontainers, prints its address, and ends with its input.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func main() {
	container, err := kafka.Run(context.Background(), os.Args[1], kafka.WithClusterID("test"))
	if err != nil {
		log.Fatal(err)
	}
	brokers, err := container.Brokers(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(brokers[0])
	if _, err := io.ReadAll(os.Stdin); err != nil {
		log.Fatal(err)
	}
}
