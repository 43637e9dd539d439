import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.storm.hooks.BaseTaskHook;
import org.apache.storm.hooks.info.BoltExecuteInfo;
import org.apache.storm.spout.CheckpointSpout;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.utils.TupleUtils;

/** A task hook that records `end` once every bolt has executed a tuple with data. */
public final class Witness extends BaseTaskHook {
    private static final Set<String> REACHED = ConcurrentHashMap.newKeySet();

    private TopologyContext context;

    @Override
    public void prepare(Map<String, Object> conf, TopologyContext context) {
        this.context = context;
    }

    @Override
    public void boltExecute(BoltExecuteInfo info) {
        boolean isData = !TupleUtils.isTick(info.tuple) && !CheckpointSpout.isCheckpoint(info.tuple);
        if (isData && REACHED.add(context.getThisComponentId()) && REACHED.size() == context.getRawTopology().get_bolts_size()) {
            Parts.record(context, "end");
        }
    }
}
