import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.topology.TopologyBuilder;

/** A bolt that never acks. It records its longest wait for a tuple over three message timeouts. */
public final class Unacked {
    private static final long RUN_MILLIS = 18_000;

    private static long first;
    private static long last;
    private static long longest;

    private Unacked() {}

    public static void main(String[] args) throws Exception {
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("numbers", new Parts.Numbers(100_000)).addConfiguration("pause", 2);
        builder.setBolt("forget", new Parts.Lambda((bolt, it) -> {
            long now = System.currentTimeMillis();
            if (bolt.calls == 1) {
                first = now;
                last = now;
            }

            longest = Math.max(longest, now - last);
            last = now;
            if (now - first > RUN_MILLIS) {
                bolt.record(longest + " ms");
            }
        })).globalGrouping("numbers");

        StormSubmitter.submitTopology("unacked", Map.of(Config.TOPOLOGY_MESSAGE_TIMEOUT_SECS, 6), builder.createTopology());
    }
}
