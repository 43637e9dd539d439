import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.utils.TupleUtils;

/** A topology that always has tuples in flight, because its bolt acks them on ticks. */
public final class Steady {
    private Steady() {}

    public static void main(String[] args) throws Exception {
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("numbers", new Parts.Numbers(100_000)).addConfiguration("pause", 50);
        builder.setBolt("batch", new Parts.Lambda((bolt, tuple) -> {
            if (!TupleUtils.isTick(tuple)) {
                bolt.held.add(tuple);
            } else if (!bolt.held.isEmpty()) {
                bolt.held.forEach(bolt.out::ack);
                bolt.held.clear();
                bolt.record(args[0]);
            }
        })).globalGrouping("numbers");

        StormSubmitter.submitTopology("steady", Map.of(Config.TOPOLOGY_TICK_TUPLE_FREQ_SECS, 1), builder.createTopology());
    }
}
