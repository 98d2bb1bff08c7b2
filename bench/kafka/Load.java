import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The jobs of `millrace-bench scale` for Kafka's Java client. bench/src/scale/clients.rs describes
 * them and the constants.
 *
 * <p>Arguments: ADDRESS TOPIC JOB PARTITIONS RECORDS
 */
public final class Load {
    private static final int RECORD_BYTES = 1000;
    private static final int WARM_UP_RECORDS = 20;
    private static final int BATCH_RECORDS = 16;
    private static final Duration PAUSE = Duration.ofMillis(20);
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    private final String address;
    private final String topic;
    private final List<TopicPartition> partitions;

    private Load(String address, String topic, int count) {
        this.address = address;
        this.topic = topic;
        partitions = IntStream.range(0, count).mapToObj(n -> new TopicPartition(topic, n)).toList();
    }

    public static void main(String[] args) {
        var load = new Load(args[0], args[1], Integer.parseInt(args[3]));
        long records = Long.parseLong(args[4]);
        try {
            switch (args[2]) {
                case "Lone" -> load.lone(records);
                case "Produce" -> load.produce(records);
                case "Read" -> load.read(records);
                default -> throw new IllegalArgumentException("no job is called " + args[2]);
            }
        } catch (Exception error) {
            // The harness quotes the last lines, which a stack trace would fill.
            System.err.println(error);
            System.exit(1);
        }
    }

    /** Waits until the harness has read the broker's counters. Ends the program if its input has closed. */
    private static void mark(long records) throws IOException {
        System.out.println("mark " + records);
        if (System.in.read() < 0) {
            System.exit(0);
        }
    }

    private KafkaProducer<byte[], byte[]> producer(Map<String, Object> settings) {
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private KafkaConsumer<byte[], byte[]> consumer() {
        Map<String, Object> settings = Map.of("bootstrap.servers", address);
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
        partitions.forEach(partition -> consumer.seek(partition, 0));
        return consumer;
    }

    private ProducerRecord<byte[], byte[]> record(int partition, long mark) {
        return new ProducerRecord<>(topic, partition, null, ByteBuffer.allocate(RECORD_BYTES).putLong(mark).array());
    }

    private void lone(long records) throws Exception {
        var producer = producer(Map.of("bootstrap.servers", address, "linger.ms", 0));
        var consumer = consumer();
        // The first fetch names all partitions, because they have their leaders and offsets.
        for (int n = 0; n < WARM_UP_RECORDS; n++) {
            roundTrip(producer, consumer);
        }
        mark(0);
        for (long n = 0; n < records; n++) {
            roundTrip(producer, consumer);
        }
        mark(records);
    }

    private void roundTrip(KafkaProducer<byte[], byte[]> producer, KafkaConsumer<byte[], byte[]> consumer)
            throws Exception {
        long offset = producer.send(record(0, 0)).get().offset();
        var deadline = Instant.now().plus(PATIENCE);
        while (consumer.position(partitions.get(0)) <= offset) {
            if (Instant.now().isAfter(deadline)) {
                throw new IllegalStateException("a record did not arrive");
            }
            consumer.poll(PAUSE);
        }
        Thread.sleep(PAUSE.toMillis());
    }

    private void produce(long records) throws IOException {
        var producer = producer(Map.of("bootstrap.servers", address));
        sendAll(producer, records / 10);
        mark(0);
        sendAll(producer, records);
        mark(records);
    }

    private void sendAll(KafkaProducer<byte[], byte[]> producer, long records) {
        for (long n = 0; n < records; n++) {
            producer.send(record((int) (n / BATCH_RECORDS % partitions.size()), n));
        }
        producer.flush();
    }

    private void read(long records) throws IOException {
        var consumer = consumer();
        mark(0);
        var deadline = Instant.now().plus(PATIENCE);
        long received = 0;
        while (received < records && Instant.now().isBefore(deadline)) {
            received += consumer.poll(PAUSE).count();
        }
        mark(received);
    }
}
