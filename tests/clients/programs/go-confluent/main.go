// Registers, encodes and decodes with Confluent's serializers for Go: confluent-serializers URL
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/types/known/apipb"
)

const name = "A-17"

type Item struct {
	Name string `avro:"name" json:"name"`
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Each client is new, so that a deserializer has nothing in its cache.
func client() schemaregistry.Client {
	return must(schemaregistry.NewClient(schemaregistry.NewConfig(os.Args[1])))
}

func roundTrip(topic string, writer serde.Serializer, reader serde.Deserializer, written, read any, readName *string) {
	if err := reader.DeserializeInto(topic, must(writer.Serialize(topic, written)), read); err != nil || *readName != name {
		log.Fatalf("%s: read %q: %v", topic, *readName, err)
	}
}

func main() {
	var fromAvro, fromJSON Item
	var fromProtobuf apipb.Method
	roundTrip("go-avro",
		must(avrov2.NewSerializer(client(), serde.ValueSerde, avrov2.NewSerializerConfig())),
		must(avrov2.NewDeserializer(client(), serde.ValueSerde, avrov2.NewDeserializerConfig())),
		&Item{Name: name}, &fromAvro, &fromAvro.Name)
	roundTrip("go-json",
		must(jsonschema.NewSerializer(client(), serde.ValueSerde, jsonschema.NewSerializerConfig())),
		must(jsonschema.NewDeserializer(client(), serde.ValueSerde, jsonschema.NewDeserializerConfig())),
		&Item{Name: name}, &fromJSON, &fromJSON.Name)
	roundTrip("go-protobuf",
		must(protobuf.NewSerializer(client(), serde.ValueSerde, protobuf.NewSerializerConfig())),
		must(protobuf.NewDeserializer(client(), serde.ValueSerde, protobuf.NewDeserializerConfig())),
		&apipb.Method{Name: name}, &fromProtobuf, &fromProtobuf.Name)
	fmt.Println("all read")
}
