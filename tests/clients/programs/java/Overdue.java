import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

/** Commits a transaction that has timed out, and prints the class of the error. */
final class Overdue {
    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String name = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", name, "transaction.timeout.ms", 4000);
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", bootstrap));
             var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(name, "late")).get();
            while (admin.describeTransactions(List.of(name)).description(name).get().state() != TransactionState.COMPLETE_ABORT) {
                Thread.sleep(200);
            }
            try {
                producer.commitTransaction();
            } catch (KafkaException error) {
                System.out.println("refused " + error.getClass().getSimpleName());
            }
        }
    }
}
