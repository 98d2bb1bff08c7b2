import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts an image with Testcontainers, prints its address, and stops it at the end of the input. */
public class Start {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[1]).asCompatibleSubstituteFor(arguments[0]);
        try (var kafka = arguments[0].equals("apache/kafka") ? new KafkaContainer(image) : new ConfluentKafkaContainer(image)) {
            kafka.start();
            System.out.println(kafka.getHost() + ":" + kafka.getFirstMappedPort());
            System.in.readAllBytes();
        }
    }
}
