import java.io.BufferedOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends records by a schedule, for bench/src/load/java.rs. It then prints a line for each record: how
 * late the generator woke up for it, and its latency. Both are in ns, and 0 if there is none.
 *
 * <p>Arguments: TOPIC PARTITIONS RECORD_BYTES FIRST_NS STEP_NS RECORDS PATIENCE_MS SETTING=VALUE...
 */
public final class Paced {
    public static void main(String[] args) throws Exception {
        int partitions = Integer.parseInt(args[1]);
        byte[] value = new byte[Integer.parseInt(args[2])];
        new Random(1).nextBytes(value);
        long first = Long.parseLong(args[3]);
        double step = Double.parseDouble(args[4]);
        long[] lags = new long[Integer.parseInt(args[5])];
        long[] latencies = new long[lags.length];
        var settings = new Properties();
        for (int n = 7; n < args.length; n++) {
            String[] setting = args[n].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        var refusal = new AtomicReference<Exception>();
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        for (int n = 0; n < lags.length; n++) {
            int number = n;
            long due = first + (long) (step * n);
            for (long left = due - System.nanoTime(); left > 0; left = due - System.nanoTime()) {
                LockSupport.parkNanos(left);
                lags[n] = Math.max(1, System.nanoTime() - due);
            }
            producer.send(new ProducerRecord<>(args[0], n % partitions, null, value), (result, error) -> {
                if (error == null) {
                    latencies[number] = System.nanoTime() - due;
                } else if (error instanceof ApiException) {
                    refusal.set(error);
                }
            });
        }
        // What is not acknowledged by then fails with another exception, and counts as not sent.
        producer.close(Duration.ofMillis(Long.parseLong(args[6])));
        if (refusal.get() != null) {
            throw refusal.get();
        }
        var out = new PrintStream(new BufferedOutputStream(System.out));
        for (int n = 0; n < lags.length; n++) {
            out.println(lags[n] + " " + latencies[n]);
        }
        out.flush();
    }
}
