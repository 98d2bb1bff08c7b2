import java.time.Duration;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTransactionsOptions;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * The generator and the verifier of Streams' smoke test, with a size of the caller's choice:
 * StreamsSmokeTest always generates for 90 seconds.
 *
 * <p>Arguments: bootstrap servers, keys, records for each key, seconds, and optionally other bootstrap
 * servers to verify at. It verifies once standard input is closed and the processors are idle.
 */
final class SmokeDriver {
    private static final String GROUP = "SmokeTest";
    private static final Duration POLL = Duration.ofMillis(200);

    public static void main(String[] arguments) throws Exception {
        int keys = Integer.parseInt(arguments[1]);
        int records = Integer.parseInt(arguments[2]);
        var sent = SmokeTestDriver.generate(arguments[0], keys, records, Duration.ofSeconds(Long.parseLong(arguments[3])));
        System.out.println("GENERATED");
        System.in.read();
        String verified = arguments[arguments.length > 4 ? 4 : 0];
        waitUntilIdle(verified);
        System.exit(SmokeTestDriver.verify(verified, sent, records, true).passed() ? 0 : 1);
    }

    /**
     * The verifier reads the end of each output twice, and fails if a record or a marker arrives in between.
     * The processors also read their own outputs, so they go on writing after the last input record.
     */
    private static void waitUntilIdle(String bootstrap) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed",
                "auto.offset.reset", "earliest");
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
                var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            while (!isIdle(admin, consumer)) {
                System.out.println("The processors are not idle yet");
                Thread.sleep(POLL.toMillis());
            }
        }
    }

    /**
     * Whether no transaction is open, and no record follows the offsets that were committed before that check.
     * In this order, no transaction can begin afterwards.
     */
    private static boolean isIdle(Admin admin, Consumer<byte[], byte[]> consumer) throws Exception {
        var committed = admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get();
        var open = List.of(TransactionState.ONGOING, TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT);
        if (!admin.listTransactions(new ListTransactionsOptions().filterStates(open)).all().get().isEmpty()) {
            return false;
        }
        consumer.assign(committed.keySet());
        committed.forEach((partition, offset) -> consumer.seek(partition, offset.offset()));
        var ends = consumer.endOffsets(committed.keySet());
        while (ends.keySet().stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
            if (!consumer.poll(POLL).isEmpty()) {
                return false;
            }
        }
        return true;
    }
}
