import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;

/** Prints each setting of a broker as NAME=DEFAULT. */
public class BrokerSettings {
    public static void main(String[] arguments) {
        for (var key : KafkaConfig.configDef().configKeys().values()) {
            var value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            System.out.println(key.name + "=" + (value == null ? "" : value));
        }
    }
}
