import java.io.File;
import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.kafka.spout.KafkaSpout;
import org.apache.storm.kafka.spout.KafkaSpoutConfig;
import org.apache.storm.kafka.spout.KafkaSpoutRetryExponentialBackoff;
import org.apache.storm.kafka.spout.KafkaSpoutRetryExponentialBackoff.TimeInterval;
import org.apache.storm.topology.TopologyBuilder;

/**
 * Reads the topic `orders` with a spout that commits past every failed record. Takes the brokers, and a file whose
 * presence makes the bolts hold their tuples.
 */
public final class NoRetries {
    private NoRetries() {}

    public static void main(String[] args) throws Exception {
        TimeInterval none = TimeInterval.seconds(0);
        var input = KafkaSpoutConfig.builder(args[0], "orders").setProp("group.id", "orders").setOffsetCommitPeriodMs(100);
        input.setRetry(new KafkaSpoutRetryExponentialBackoff(none, none, 0, none));

        String hold = args[1];
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("orders", new KafkaSpout<>(input.build())).setMaxSpoutPending(100);
        builder.setBolt("store", new Parts.Lambda((bolt, it) -> {
            if (new File(hold).exists()) {
                bolt.record("held");
            } else {
                bolt.record("got " + it.getStringByField("value"));
                bolt.out.ack(it);
            }
        }), 2).shuffleGrouping("orders");

        Map<String, Object> conf = Map.of(Config.TOPOLOGY_WORKERS, 2, Config.TOPOLOGY_MESSAGE_TIMEOUT_SECS, 600);
        StormSubmitter.submitTopology("orders", conf, builder.createTopology());
    }
}
