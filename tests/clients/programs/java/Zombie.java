import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The steps of test_transactional_clients.py with Kafka's Java client. */
final class Zombie {
    private static final int PARTITIONS = 3;

    private static KafkaProducer<String, String> start(String bootstrap, String name) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", name);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private static void write(KafkaProducer<String, String> producer, String topic, String value) throws Exception {
        producer.beginTransaction();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
        }
    }

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String name = arguments[1];
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", name));
        settings.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "enable.auto.commit", false));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
             var zombie = start(bootstrap, name)) {
            write(zombie, name, "first");
            zombie.commitTransaction();
            write(zombie, name, "aborted");
            zombie.abortTransaction();
            write(zombie, name, "zombie");
            try (var successor = start(bootstrap, name)) {
                try {
                    zombie.commitTransaction();
                } catch (KafkaException error) {
                    System.out.println("fenced " + error);
                }
                write(successor, name, "last");
                successor.sendOffsetsToTransaction(Map.of(new TopicPartition(name, 0), new OffsetAndMetadata(1)), consumer.groupMetadata());
                successor.commitTransaction();
            }
            var partitions = List.of(new TopicPartition(name, 0), new TopicPartition(name, 1), new TopicPartition(name, 2));
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            for (int ended = 0; ended < PARTITIONS; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println("read " + record.partition() + " " + record.value());
                    ended += record.value().equals("last") ? 1 : 0;
                }
            }
        }
    }
}
