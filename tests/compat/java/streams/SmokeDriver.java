import java.time.Duration;

import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * The generator and the verifier of Streams' smoke test, with a size of the caller's choice:
 * StreamsSmokeTest always generates for 90 seconds.
 *
 * <p>Arguments: bootstrap servers, keys, records for each key, seconds, and optionally other bootstrap
 * servers to verify at. It verifies once standard input is closed.
 */
final class SmokeDriver {
    public static void main(String[] arguments) throws Exception {
        int keys = Integer.parseInt(arguments[1]);
        int records = Integer.parseInt(arguments[2]);
        var sent = SmokeTestDriver.generate(arguments[0], keys, records, Duration.ofSeconds(Long.parseLong(arguments[3])));
        System.out.println("GENERATED");
        System.in.read();
        String verified = arguments[arguments.length > 4 ? 4 : 0];
        System.exit(SmokeTestDriver.verify(verified, sent, records, true).passed() ? 0 : 1);
    }
}
