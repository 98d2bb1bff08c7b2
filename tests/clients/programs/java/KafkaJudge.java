import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.core.json.JsonWriteFeature;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.x500.X500Principal;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;
import org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator;
import org.apache.kafka.common.security.oauthbearer.JwtValidatorException;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/**
 * Prints, as a JSON array, the user that Kafka's own classes make of each line of a file, or null.
 * A line is an object with "der"; with "rules" and "subject"; with "kerberos_rules" and "principal";
 * or with "settings" and "token".
 */
public class KafkaJudge {
    static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] args) throws Exception {
        List<String> users = new ArrayList<>();
        for (String line : Files.readAllLines(Path.of(args[0]))) {
            try {
                users.add(user(JSON.readTree(line)));
            } catch (SslPrincipalMapper.NoMatchingRule | JwtValidatorException refused) {
                users.add(null);
            }
        }
        System.out.println(JSON.writer().with(JsonWriteFeature.ESCAPE_NON_ASCII).writeValueAsString(users));
    }

    static String user(JsonNode row) throws Exception {
        if (row.has("der")) {
            return new X500Principal(HexFormat.of().parseHex(row.get("der").asText())).getName();
        }
        if (row.has("rules")) {
            return SslPrincipalMapper.fromRules(row.get("rules").asText()).getName(row.get("subject").asText());
        }
        if (row.has("kerberos_rules")) {
            try {
                var rules = KerberosShortNamer.fromUnparsedRules("A.COM", List.of(row.get("kerberos_rules").asText().split(",")));
                return rules.shortName(KerberosName.parse(row.get("principal").asText()));
            } catch (IOException | IllegalArgumentException | IndexOutOfBoundsException refused) {
                return null;
            }
        }
        Map<?, ?> given = JSON.convertValue(row.get("settings"), Map.class);
        String url = (String) given.get("sasl.oauthbearer.jwks.endpoint.url");
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
        var login = new AppConfigurationEntry("any", AppConfigurationEntry.LoginModuleControlFlag.REQUIRED, Map.of());
        var validator = new BrokerJwtValidator();
        validator.configure(new ConfigDef().withClientSaslSupport().parse(given), "OAUTHBEARER", List.of(login));
        return validator.validate(row.get("token").asText()).principalName();
    }
}
