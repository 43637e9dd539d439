import java.util.Map;
import org.apache.storm.StormSubmitter;
import org.apache.storm.generated.SubmitOptions;
import org.apache.storm.generated.TopologyInitialStatus;
import org.apache.storm.testing.TestWordCounter;
import org.apache.storm.testing.TestWordSpout;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.tuple.Fields;

/** An inactive topology whose bolt has more tasks than executors. */
public final class Words {
    private Words() {}

    public static void main(String[] args) throws Exception {
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("words", new TestWordSpout());
        builder.setBolt("count", new TestWordCounter()).setNumTasks(2).fieldsGrouping("words", new Fields("word"));

        SubmitOptions options = new SubmitOptions(TopologyInitialStatus.INACTIVE);
        StormSubmitter.submitTopology("jar", Map.of(), builder.createTopology(), options);
    }
}
