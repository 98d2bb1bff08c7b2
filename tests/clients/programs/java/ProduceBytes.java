import java.util.HexFormat;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes one record with binary headers, which the console producer cannot do. The arguments are
 * BOOTSTRAP TOPIC VALUE [NAME VALUE]..., with all values in hexadecimal.
 */
public class ProduceBytes {
    public static void main(String[] args) throws Exception {
        var hex = HexFormat.of();
        var record = new ProducerRecord<byte[], byte[]>(args[1], hex.parseHex(args[2]));
        for (int at = 3; at < args.length; at += 2) {
            record.headers().add(args[at], hex.parseHex(args[at + 1]));
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.send(record).get();
        }
    }
}
