import java.util.HashMap;
import java.util.Map;

import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * A Flink job that copies the topic "input" to "output" exactly once, about 1,000 records a second.
 *
 * <p>Arguments: bootstrap servers, how transactional ids are chosen, a folder for checkpoints, and
 * optionally the checkpoint to resume from.
 */
public final class FlinkCopy {
    public static void main(String[] arguments) throws Exception {
        Map<String, String> settings = new HashMap<>(Map.of(
            "parallelism.default", "1",
            "rest.bind-address", "127.0.0.1",
            "execution.checkpointing.interval", "300 ms",
            "execution.checkpointing.unaligned.enabled", "true",
            "execution.checkpointing.dir", "file://" + arguments[2],
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"));
        if (arguments.length > 3) {
            settings.put("execution.state-recovery.path", "file://" + arguments[3]);
        }
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setTopics("input")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[1]))
            // Flink's default of an hour is above the default of transaction.max.timeout.ms.
            .setProperty("transaction.timeout.ms", "600000")
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic("output")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .build();
        var flink = StreamExecutionEnvironment.getExecutionEnvironment(Configuration.fromMap(settings));
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "input")
            .map(value -> {
                Thread.sleep(1);
                return value;
            })
            .sinkTo(sink);
        flink.execute();
    }
}
