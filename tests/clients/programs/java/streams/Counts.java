import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * Counts the values of the topic "words" into the topic "counts". The arguments are settings, as NAME=VALUE.
 * It prints its running tasks whenever they change, and leaves its group at the end of its input.
 */
public class Counts {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("application.id", "counting");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        for (String argument : arguments) {
            String[] pair = argument.split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("words")
            .groupBy((key, word) -> word)
            .count(Materialized.as("words"))
            .toStream()
            .mapValues(count -> count.toString())
            .to("counts");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        Thread printer = new Thread(() -> printTasks(streams));
        printer.setDaemon(true);
        printer.start();
        new BufferedReader(new InputStreamReader(System.in)).readLine();
        System.exit(streams.close(Duration.ofSeconds(60)) ? 0 : 1);
    }

    static void printTasks(KafkaStreams streams) {
        String before = "";
        while (streams.state() != KafkaStreams.State.ERROR) {
            List<String> tasks = streams.metadataForLocalThreads().stream()
                .flatMap(thread -> thread.activeTasks().stream())
                .map(task -> task.taskId().toString())
                .sorted()
                .toList();
            String now = streams.state() + " " + String.join(" ", tasks);
            if (!now.equals(before)) {
                System.out.println("TASKS " + now);
            }
            before = now;
            java.util.concurrent.locks.LockSupport.parkNanos(20_000_000);
        }
        System.exit(2);
    }
}
