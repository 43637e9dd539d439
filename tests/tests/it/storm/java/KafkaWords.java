import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.kafka.bolt.KafkaBolt;
import org.apache.storm.kafka.spout.KafkaSpout;
import org.apache.storm.kafka.spout.KafkaSpoutConfig;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Values;

/** Counts the words in the topic `lines`. A line starts with its number, and each count's key is `NUMBER:POSITION`. */
public final class KafkaWords {
    private KafkaWords() {}

    public static void main(String[] args) throws Exception {
        var input = KafkaSpoutConfig.builder(args[0], "lines").setProp("group.id", "words").setOffsetCommitPeriodMs(200);
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("lines", new KafkaSpout<>(input.build()), 3);

        builder.setBolt("split", (line, out) -> {
            String[] words = line.getStringByField("value").split(" ");
            for (int position = 1; position < words.length; position++) {
                out.emit(new Values(words[0] + ":" + position, words[position]));
            }
        }, 3, "key", "word").shuffleGrouping("lines");

        Map<String, Long> counts = new HashMap<>();
        builder.setBolt("count", (word, out) -> {
            long count = counts.merge(word.getString(1), 1L, Long::sum);
            out.emit(new Values(word.getString(0), word.getString(1) + " " + count));
        }, 3, "key", "message").setNumTasks(6).fieldsGrouping("split", new Fields("word"));

        Properties output = new Properties();
        output.put("bootstrap.servers", args[0]);
        output.put("key.serializer", StringSerializer.class.getName());
        output.put("value.serializer", StringSerializer.class.getName());
        // A killed JVM then always has rows that it has not written.
        output.put("linger.ms", "300");
        var writer = new KafkaBolt<String, String>().withProducerProperties(output).withTopicSelector("counts");
        builder.setBolt("write", writer, 3).shuffleGrouping("count");

        StormSubmitter.submitTopology("words", Map.of(Config.TOPOLOGY_WORKERS, 3), builder.createTopology());
    }
}
