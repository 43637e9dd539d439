import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.generated.GlobalStreamId;
import org.apache.storm.generated.KillOptions;
import org.apache.storm.generated.Nimbus;
import org.apache.storm.grouping.CustomStreamGrouping;
import org.apache.storm.hooks.BaseWorkerHook;
import org.apache.storm.state.KeyValueState;
import org.apache.storm.task.OutputCollector;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.task.WorkerTopologyContext;
import org.apache.storm.task.WorkerUserContext;
import org.apache.storm.testing.FeederSpout;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseStatefulBolt;
import org.apache.storm.topology.base.BaseWindowedBolt;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.NimbusClient;
import org.apache.storm.utils.TupleUtils;
import org.apache.storm.utils.Utils;
import org.apache.storm.windowing.TupleWindow;

/**
 * Topologies whose recorded lines do not depend on timing. It waits for their `end` lines, and kills them.
 *
 * <p>With a second argument, it adds one that needs the JVM of the main class. Its lines start with `shared`.
 */
public final class Conformance {
    private static final int ENDS = 12;
    /** An object that has no copy. */
    private static final Thread ORIGINAL = new Thread(() -> { });

    private Conformance() {}

    public static void main(String[] args) throws Exception {
        TopologyBuilder features = new TopologyBuilder();
        groupings(features);
        values(features);
        trees(features);
        windows(features);

        Config conf = new Config();
        conf.put("out", args[0]);
        conf.setNumAckers(2);
        conf.setMessageTimeoutSecs(300);
        StormSubmitter.submitTopology("features", conf, features.createTopology());

        TopologyBuilder state = new TopologyBuilder();
        state.setSpout("terms", new Parts.Numbers(100));
        state.setBolt("sum", new Sum(), 2)
                .fieldsGrouping("terms", new Fields("n"))
                .addConfiguration(Config.TOPOLOGY_TICK_TUPLE_FREQ_SECS, 3_600);
        StormSubmitter.submitTopology("state", withMetrics(conf), state.createTopology());

        int ends = ENDS;
        if (args.length > 1) {
            share(conf);
            ends++;
        }

        while (Files.readAllLines(Path.of(args[0])).stream().filter(line -> line.endsWith(" end")).count() < ends) {
            Thread.sleep(100);
        }

        Nimbus.Iface nimbus = NimbusClient.Builder.withConf(Utils.readStormConfig()).build().getClient();
        KillOptions now = new KillOptions();
        now.set_wait_secs(0);
        for (var topology : nimbus.getTopologySummaries()) {
            nimbus.killTopologyWithOpts(topology.get_name(), now);
        }
    }

    private static Config withMetrics(Config base) {
        Config conf = new Config();
        conf.putAll(base);
        conf.registerMetricsConsumer(Measured.class);
        conf.put(Config.TOPOLOGY_AUTO_TASK_HOOKS, List.of(Measured.Source.class.getName()));
        conf.put(Config.TOPOLOGY_ENABLE_V2_METRICS_TICK, true);
        conf.put(Config.TOPOLOGY_V2_METRICS_TICK_INTERVAL_SECONDS, 1);
        conf.setStatsSampleRate(1);
        // A tick would end the consumer's bolt.
        conf.put(Config.TOPOLOGY_TICK_TUPLE_FREQ_SECS, 1);
        return conf;
    }

    /** Feeds a spout from this thread. Its object passes through a tracked tuple and an untracked one. */
    private static void share(Config conf) throws Exception {
        FeederSpout feeder = new FeederSpout(new Fields("value"));
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("feeder", feeder);
        builder.setBolt("shared-first", Parts.Lambda.acking((bolt, it) -> bolt.out.emit(it.getValues()))).globalGrouping("feeder");
        builder.setBolt("shared-second", Parts.Lambda.acking((bolt, it) -> bolt.record((it.getValue(0) == ORIGINAL) + " end")))
                .globalGrouping("shared-first");

        StormSubmitter.submitTopology("shared", conf, builder.createTopology());
        feeder.feed(new Values(ORIGINAL));
    }

    private static Parts.Lambda recorder() {
        return Parts.Lambda.acking((bolt, it) -> bolt.record(it.getSourceTask() + " " + it.getFields() + it.getValues()));
    }

    private static void groupings(TopologyBuilder builder) {
        builder.setSpout("Numbers", new Parts.Numbers(60)).setMaxSpoutPending(5);
        builder.setBolt("route/it", Parts.Lambda.acking((bolt, it) -> {
            int n = it.getInteger(0);
            bolt.record(n + " to " + bolt.out.emit(it, new Values("key" + n % 7)).stream().sorted().toList());
            bolt.out.emitDirect(bolt.context.getComponentTasks("direct").get(n % 3), "direct", it, new Values(n));
        })).globalGrouping("Numbers");

        builder.setBolt("fields", recorder(), 2).setNumTasks(5).fieldsGrouping("route/it", new Fields("value"));
        builder.setBolt("partial", recorder(), 3).partialKeyGrouping("route/it", new Fields("value"));
        builder.setBolt("all", recorder(), 2).allGrouping("route/it");
        builder.setBolt("global", recorder(), 2).globalGrouping("route/it");
        builder.setBolt("direct", recorder(), 3).directGrouping("route/it", "direct");
        builder.setBolt("custom", recorder(), 2).customGrouping("Numbers", new NoneOneOrTwo());

        Parts.Lambda forward = Parts.Lambda.acking((bolt, it) -> bolt.out.emit(it, it.getValues()));
        builder.setBolt("shuffle", forward, 2).shuffleGrouping("Numbers");
        builder.setBolt("none", forward, 2).noneGrouping("shuffle");
        builder.setBolt("local", forward, 2).localOrShuffleGrouping("none");
        builder.setBolt("shuffled", Parts.Lambda.acking((bolt, it) -> bolt.record(it.getValues()))).globalGrouping("local");
    }

    private static void values(TopologyBuilder builder) {
        builder.setSpout("once", new Parts.Numbers(1));
        builder.setBolt("values", Parts.Lambda.acking((bolt, it) -> {
            for (Object value : Arrays.asList(
                    null, true, (byte) -1, (short) 2, 3, Long.MIN_VALUE, 0.1f, -0.0, Double.NaN, 'c', "", "é😀\0", "\ud83d",
                    new byte[] {0, -1}, new int[] {1}, new BigDecimal("1.50"), TimeUnit.DAYS, List.of(1, 2L), Map.of("a", 1),
                    new Point(7), Arrays.asList(new Point(8)), ByteBuffer.wrap(new byte[3]).position(1),
                    new Values(new Values(1, 2).subList(0, 1), new HashMap<>(Map.of("k", 1)).keySet()))) {
                bolt.out.emit(it, new Values(new Object[] {value}));
                bolt.out.emit("other/stream", it, new Values("again", value));
            }
        })).globalGrouping("once");

        // The call's number shows the order across the two streams.
        builder.setBolt("types", Parts.Lambda.acking((bolt, it) -> {
            Object value = it.getValueByField("value");
            String type = value == null ? "null" : value.getClass().getName();
            int content = Arrays.deepToString(it.getValues().toArray()).hashCode();
            bolt.record(bolt.calls + " " + it.getSourceStreamId() + " " + type + " " + content);
        }), 3).allGrouping("values").allGrouping("values", "other/stream");

        // One of the three tasks is in another JVM if there is one.
        builder.setBolt("samples", Parts.Lambda.acking((bolt, it) -> {
            for (Object sample : Samples.all()) {
                bolt.out.emit(it, new Values(sample));
            }
        })).globalGrouping("once");
        builder.setBolt("copies", recorder(), 3).allGrouping("samples");

        builder.setBolt("expand", Parts.Lambda.acking((bolt, it) -> {
            for (int n = 1; n <= 20_000; n++) {
                bolt.out.emit(it, new Values("x".repeat(n == 1 ? 2_000_000 : 500) + n));
            }
        })).globalGrouping("once");
        builder.setBolt("expanded", Parts.Lambda.acking((bolt, it) -> {
            if (!it.getString(0).endsWith("x" + bolt.calls) || bolt.calls == 20_000) {
                bolt.record(bolt.calls + " end");
            }
        })).globalGrouping("expand");

        builder.addWorkerHook(new Hook());
        builder.setBolt("ticks", new Parts.Lambda((bolt, it) -> {
            if (bolt.calls == 2) {
                bolt.record(TupleUtils.isTick(it) + " " + it.getFields() + it.getValues() + bolt.context.getResource("r") + " end");
            }
        })).addConfiguration(Config.TOPOLOGY_TICK_TUPLE_FREQ_SECS, 1);
    }

    private static void trees(TopologyBuilder builder) {
        // A failure reaches both roots of a joined tuple, from another thread. Each root is in the tuple twice.
        builder.setSpout("pair", new Parts.Numbers(2));
        builder.setBolt("twice", Parts.Lambda.acking((bolt, it) -> bolt.out.emit(it, it.getValues())), 2).allGrouping("pair");
        builder.setBolt("join", new Parts.Lambda((bolt, it) -> {
            bolt.held.add(it);
            if (bolt.held.size() == 4) {
                bolt.out.emit(bolt.held, new Values(bolt.calls));
                bolt.held.forEach(bolt.out::ack);
                bolt.held.clear();
            }
        })).globalGrouping("twice");
        builder.setBolt("judge", new Parts.Lambda((bolt, it) -> {
            Runnable verdict = bolt.calls == 1 ? () -> bolt.out.fail(it) : () -> bolt.out.ack(it);
            CompletableFuture.delayedExecutor(50, TimeUnit.MILLISECONDS).execute(verdict);
        })).globalGrouping("join");

        builder.setSpout("start", new Parts.Numbers(5));
        builder.setBolt("cycle", Parts.Lambda.acking((bolt, it) -> {
            bolt.record(it.getValue(0));
            if (it.getInteger(0) > 0) {
                bolt.out.emit(it, new Values(it.getInteger(0) - 1));
            }
        }), 2).globalGrouping("start").fieldsGrouping("cycle", new Fields("value"));
    }

    private static void windows(TopologyBuilder builder) {
        builder.setSpout("seconds", new Parts.Numbers(30));
        builder.setBolt("times", Parts.Lambda.acking((bolt, it) -> bolt.out.emit(new Values(1_000L * it.getInteger(0) + 1))))
                .globalGrouping("seconds");

        var byCount = new Window().withWindow(BaseWindowedBolt.Count.of(10), BaseWindowedBolt.Count.of(5));
        builder.setBolt("by-count", byCount).globalGrouping("times");

        var byTime = new Window().withTumblingWindow(BaseWindowedBolt.Duration.seconds(7)).withTimestampField("value");
        builder.setBolt("by-time", byTime.withLateTupleStream("late")).globalGrouping("times");
        builder.setBolt("last", Parts.Lambda.acking((bolt, it) -> {
            if (bolt.calls == 30) {
                bolt.out.emit(new Values(it));
            }
        })).globalGrouping("times");
        builder.setBolt("nested", Parts.Lambda.acking((bolt, it) -> {
            bolt.record(((Tuple) it.getValue(0)).getLongByField("value") + " end");
        })).globalGrouping("last");
    }

    /** Is not serializable, and has no default constructor. */
    private static final class Point {
        private final int x;

        Point(int x) {
            this.x = x;
        }

        @Override
        public String toString() {
            return "point " + x;
        }
    }

    private static final class Hook extends BaseWorkerHook {
        private static final long serialVersionUID = 1;

        @Override
        public void start(Map<String, Object> conf, WorkerUserContext context) {
            context.setResource("r", "from the hook");
        }
    }

    private static final class NoneOneOrTwo implements CustomStreamGrouping {
        private static final long serialVersionUID = 1;

        private transient List<Integer> tasks;

        @Override
        public void prepare(WorkerTopologyContext context, GlobalStreamId stream, List<Integer> tasks) {
            this.tasks = tasks;
        }

        @Override
        public List<Integer> chooseTasks(int task, List<Object> values) {
            return tasks.subList(0, (Integer) values.get(0) % 3);
        }
    }

    private static final class Window extends BaseWindowedBolt {
        private static final long serialVersionUID = 1;

        private transient TopologyContext context;

        @Override
        public void prepare(Map<String, Object> conf, TopologyContext context, OutputCollector out) {
            this.context = context;
        }

        @Override
        public void execute(TupleWindow window) {
            List<Long> seconds = window.get().stream().map(it -> it.getLong(0) / 1_000).toList();
            Parts.record(context, seconds + (seconds.contains(27L) ? " end" : ""));
        }
    }

    private static final class Sum extends BaseStatefulBolt<KeyValueState<String, Integer>> {
        private static final long serialVersionUID = 1;

        private transient KeyValueState<String, Integer> state;
        private transient TopologyContext context;
        private transient OutputCollector out;

        @Override
        public void prepare(Map<String, Object> conf, TopologyContext context, OutputCollector out) {
            this.context = context;
            this.out = out;
        }

        @Override
        public void initState(KeyValueState<String, Integer> state) {
            this.state = state;
        }

        @Override
        public void execute(Tuple tuple) {
            state.put("sum", state.get("sum", 0) + tuple.getInteger(0));
            Parts.record(context, state.get("sum"));
            out.ack(tuple);
        }
    }
}
