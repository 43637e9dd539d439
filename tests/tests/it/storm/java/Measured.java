import java.util.Collection;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.apache.storm.hooks.BaseTaskHook;
import org.apache.storm.metric.api.CountMetric;
import org.apache.storm.metric.api.IMetricsConsumer;
import org.apache.storm.task.IErrorReporter;
import org.apache.storm.task.TopologyContext;

/** A metrics consumer that records a few points once each, and `end` after all of them. */
public final class Measured implements IMetricsConsumer {
    private static final int EXPECTED = 5;

    private final Set<String> seen = new HashSet<>();
    private TopologyContext context;

    /** Gives the spout `terms` a metric of each generation. */
    public static final class Source extends BaseTaskHook {
        @Override
        @SuppressWarnings("deprecation")
        public void prepare(Map<String, Object> conf, TopologyContext context) {
            if (context.getThisComponentId().equals("terms")) {
                context.registerMetric("legacy", new CountMetric(), 1).incrBy(7);
                context.registerHistogram("sizes").update(3_000_000);
            }
        }
    }

    @Override
    public void prepare(Map<String, Object> conf, Object argument, TopologyContext context, IErrorReporter errors) {
        this.context = context;
    }

    @Override
    public void handleDataPoints(TaskInfo source, Collection<DataPoint> points) {
        String origin = source.srcComponentId + "#" + source.srcTaskId + " " + source.updateIntervalSecs + " ";
        for (DataPoint point : points) {
            boolean isFinalCount = point.name.equals("__ack-count-default") && point.value.equals(100L);
            if (source.srcComponentId.equals("terms") && (isFinalCount || Set.of("legacy", "sizes.p99").contains(point.name))) {
                see(origin + point.name + "=" + point.value);
            } else if (point.name.equals("memory.heap.used")) {
                see(origin + point.name);
            }
        }
    }

    private void see(String line) {
        if (seen.add(line)) {
            Parts.record(context, line);
            if (seen.size() == EXPECTED) {
                Parts.record(context, "end");
            }
        }
    }

    @Override
    public void cleanup() {}
}
