import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.task.ShellBolt;
import org.apache.storm.topology.IRichBolt;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.tuple.Fields;
import org.apache.storm.utils.Utils;

/** A shell bolt that emits more than the queues take, while its reader waits longer than its heartbeat timeout. */
public final class Pressure {
    private static final int INPUTS = 600;
    private static final int OUTPUTS = 4 * INPUTS;
    private static final String SCRIPT = """
            import storm

            class Expand(storm.BasicBolt):
                def process(self, tup):
                    for _ in range(4):
                        storm.emit(["x" * 10000])

            Expand().run()
            """;

    private Pressure() {}

    public static void main(String[] args) throws Exception {
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("numbers", new Parts.Numbers(INPUTS));
        builder.setBolt("expand", new Expand()).globalGrouping("numbers");
        builder.setBolt("slow", Parts.Lambda.acking((bolt, it) -> {
            if (bolt.calls == 1) {
                Utils.sleep(9_000);
            } else if (bolt.calls == OUTPUTS) {
                bolt.record("complete");
            }
        })).globalGrouping("expand");

        Map<String, Object> conf = Map.of(Config.TOPOLOGY_ACKER_EXECUTORS, 0, Config.TOPOLOGY_SUBPROCESS_TIMEOUT_SECS, 5);
        StormSubmitter.submitTopology("pressure", conf, builder.createTopology());
    }

    // The fields of Storm's own class are not all serializable types.
    @SuppressWarnings("serial")
    private static final class Expand extends ShellBolt implements IRichBolt {
        Expand() {
            super("python3", "-c", SCRIPT);
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("text"));
        }

        @Override
        public Map<String, Object> getComponentConfiguration() {
            return null;
        }
    }
}
