package squall.storm;

import java.util.Map;
import java.util.function.BooleanSupplier;
import org.apache.storm.metrics2.TaskMetrics;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.TupleImpl;
import org.apache.storm.utils.ConfigUtils;

/** Times a sample of a task's tuples, for its hooks and for Storm's built-in metrics. */
final class Samples {
    /** A bolt's hooks get this latency for the other tuples. */
    static final long NOT_SAMPLED = -1;

    final TaskMetrics builtIn;

    private final BooleanSupplier tuples;
    private final BooleanSupplier emits;
    private final TopologyContext context;
    private final boolean hasReaders;

    Samples(Worker worker, TopologyContext context, Map<String, Object> conf) {
        this.context = context;
        hasReaders = worker.job.hasMetricsReaders();
        builtIn = new TaskMetrics(context, context.getThisComponentId(), context.getThisTaskId(), worker.registry, conf);
        tuples = ConfigUtils.mkStatsSampler(conf);
        emits = ConfigUtils.mkStatsSampler(conf);
    }

    /** Returns true if the task's next tuple belongs to the sample. */
    boolean takesNext() {
        return (hasReaders || !context.getHooks().isEmpty()) && tuples.getAsBoolean();
    }

    void emitted(String stream, int receivers) {
        if (hasReaders && emits.getAsBoolean()) {
            builtIn.emittedTuple(stream);
            builtIn.transferredTuples(stream, receivers);
        }
    }

    /** Returns the milliseconds since a bolt got a tuple. */
    static long age(Tuple tuple) {
        Long start = tuple instanceof TupleImpl it ? it.getProcessSampleStartTime() : null;
        return start == null ? NOT_SAMPLED : Math.max(System.currentTimeMillis() - start, 0);
    }
}
