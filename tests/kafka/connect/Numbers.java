import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A source that writes 0, 1, 2 and so on to each of its topics. */
public class Numbers extends SourceConnector {
    private Map<String, String> settings;

    public String version() { return "1"; }
    public void start(Map<String, String> given) { settings = given; }
    public Class<? extends Task> taskClass() { return Counter.class; }
    public List<Map<String, String>> taskConfigs(int most) { return List.of(settings); }
    public ConfigDef config() { return new ConfigDef(); }
    public void stop() {}

    public static class Counter extends SourceTask {
        private static final Map<String, String> SOURCE = Map.of("source", "numbers");
        private Map<String, String> settings;
        private long next;

        public String version() { return "1"; }
        public void stop() {}

        public void start(Map<String, String> given) {
            settings = given;
            var offset = context.offsetStorageReader().offset(SOURCE);
            next = offset == null ? 0 : (Long) offset.get("next");
        }

        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(100);
            var records = new ArrayList<SourceRecord>();
            for (int count = 0; count < 20; count++) {
                var number = Long.toString(next++);
                for (var topic : settings.get("targets").split(",")) {
                    var text = Schema.STRING_SCHEMA;
                    records.add(new SourceRecord(SOURCE, Map.of("next", next), topic, text, number, text, number));
                }
            }
            return records;
        }
    }
}
