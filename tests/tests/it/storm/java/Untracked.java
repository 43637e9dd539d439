import java.io.File;
import java.util.Map;
import org.apache.storm.StormSubmitter;
import org.apache.storm.spout.SpoutOutputCollector;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseRichSpout;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.Utils;

/** A slow bolt with a backlog of untracked tuples. Every other one has an object that cannot be copied. */
public final class Untracked {
    private Untracked() {}

    /** Emits its tuples once, even if it moves. */
    static final class Burst extends BaseRichSpout {
        private static final long serialVersionUID = 1;

        private final String marker;
        private transient SpoutOutputCollector out;
        private int next;

        Burst(String marker) {
            this.marker = marker;
        }

        @Override
        public void open(Map<String, Object> conf, TopologyContext context, SpoutOutputCollector out) {
            this.out = out;
            next = new File(marker).mkdir() ? 0 : 200;
        }

        @Override
        public void nextTuple() {
            if (next < 200) {
                out.emit(new Values(next, next % 2 == 0 ? "text" : new Samples.Batch(next)));
                next++;
            }
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("n", "value"));
        }
    }

    public static void main(String[] args) throws Exception {
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("burst", new Burst(args[0]));
        builder.setBolt("slow", new Parts.Lambda((bolt, tuple) -> {
            Utils.sleep(50);
            bolt.record(tuple.getInteger(0) + (tuple.getValue(1) instanceof String ? " text" : " object"));
        })).shuffleGrouping("burst");

        StormSubmitter.submitTopology("untracked", Map.of(), builder.createTopology());
    }
}
