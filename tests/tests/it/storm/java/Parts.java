import java.io.IOException;
import java.io.Serializable;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import org.apache.storm.spout.SpoutOutputCollector;
import org.apache.storm.task.OutputCollector;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.base.BaseRichBolt;
import org.apache.storm.topology.base.BaseRichSpout;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.Utils;

/** The components that the test topologies share. */
public final class Parts {
    private Parts() {}

    /** Appends a line to the file in the setting `out`. */
    static void record(TopologyContext context, Object text) {
        append((String) context.getConf().get("out"), context.getThisComponentId() + "#" + context.getThisTaskId() + " " + text);
    }

    static void append(String file, String line) {
        try {
            Files.writeString(Path.of(file), line + "\n", StandardOpenOption.APPEND);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Emits the numbers below a limit, replays those that fail, and records `end` once all are acked. */
    public static final class Numbers extends BaseRichSpout {
        private static final long serialVersionUID = 1;

        private final int limit;
        private transient Queue<Integer> waiting;
        private transient TopologyContext context;
        private transient SpoutOutputCollector out;
        private int maxPending;
        private int pause;
        private int acked;

        public Numbers(int limit) {
            this.limit = limit;
        }

        @Override
        public void open(Map<String, Object> conf, TopologyContext context, SpoutOutputCollector out) {
            this.context = context;
            this.out = out;
            maxPending = conf.get("topology.max.spout.pending") instanceof Number max ? max.intValue() : limit;
            pause = conf.get("pause") instanceof Number millis ? millis.intValue() : 0;

            waiting = new ArrayDeque<>();
            for (int n = 0; n < limit; n++) {
                waiting.add(n);
            }
        }

        @Override
        public void nextTuple() {
            Utils.sleep(pause);
            Integer n = waiting.poll();
            if (n != null) {
                out.emit(new Values(n), n);
            }
            if (limit - waiting.size() - acked > maxPending) {
                throw new IllegalStateException("too many tuples are pending");
            }
        }

        @Override
        public void ack(Object n) {
            if (++acked == limit) {
                record(context, "end");
            }
        }

        @Override
        public void fail(Object n) {
            record(context, "failed " + n);
            waiting.add((Integer) n);
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("n"));
        }
    }

    interface Step extends Serializable {
        void run(Lambda bolt, Tuple tuple);
    }

    /** A bolt that calls a function. It has the streams `default`, `other/stream` and `direct`. */
    static final class Lambda extends BaseRichBolt {
        private static final long serialVersionUID = 1;

        transient TopologyContext context;
        transient OutputCollector out;
        transient List<Tuple> held;
        int calls;
        private boolean recordsLifecycle;
        private final Step step;

        Lambda(Step step) {
            this.step = step;
        }

        /** Returns a bolt that acks each tuple after the call. */
        static Lambda acking(Step step) {
            return new Lambda((bolt, tuple) -> {
                step.run(bolt, tuple);
                bolt.out.ack(tuple);
            });
        }

        void record(Object text) {
            Parts.record(context, text);
        }

        @Override
        public void prepare(Map<String, Object> conf, TopologyContext context, OutputCollector out) {
            this.context = context;
            this.out = out;
            held = new ArrayList<>();
            recordsLifecycle = conf.containsKey("lifecycle");

            context.registerGauge("calls", () -> calls);
            context.registerCounter("counter");
            context.registerMeter("meter");
            context.registerTimer("timer");
            context.registerHistogram("histogram");
            if (conf.containsKey("unprepared")) {
                Utils.sleep(1_000);
                throw new IllegalStateException("cannot prepare");
            }
            recordLifecycle("prepare");
        }

        @Override
        public void cleanup() {
            recordLifecycle("cleanup");
        }

        private void recordLifecycle(String call) {
            if (recordsLifecycle) {
                record(call);
            }
        }

        @Override
        public void execute(Tuple tuple) {
            calls++;
            step.run(this, tuple);
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("value"));
            declarer.declareStream("other/stream", new Fields("label", "value"));
            declarer.declareStream("direct", true, new Fields("value"));
        }
    }
}
