import java.util.LinkedList;
import java.util.List;
import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.Utils;

/** A topology whose bolt misbehaves in the way that the first argument names. A second one is main's exit code. */
public final class Faults {
    private static final List<byte[]> LEAKED = new LinkedList<>();

    private Faults() {}

    public static void main(String[] args) throws Exception {
        String fault = args[0];
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("numbers", new Parts.Numbers(1));
        builder.setBolt("faulty", new Parts.Lambda((bolt, tuple) -> misbehave(fault, bolt, tuple))).globalGrouping("numbers");
        builder.setBolt("reader", Parts.Lambda.acking((bolt, tuple) -> { })).setNumTasks(2).globalGrouping("faulty");
        if (fault.equals("uncopyable")) {
            builder.setBolt("everywhere", Parts.Lambda.acking((bolt, tuple) -> { }), 2).allGrouping("faulty");
        }

        StormSubmitter.submitTopology("faults", Map.of(Config.TOPOLOGY_MESSAGE_TIMEOUT_SECS, 4), builder.createTopology());
        if (args.length > 1) {
            System.exit(Integer.parseInt(args[1]));
        }
    }

    private static void misbehave(String fault, Parts.Lambda bolt, Tuple tuple) {
        switch (fault) {
            case "throw" -> {
                Runtime.getRuntime().addShutdownHook(new Thread(() -> System.err.println("an unrelated last line")));
                throw new IllegalStateException("no such customer");
            }
            case "uncopyable" -> {
                try {
                    bolt.out.emit(new Values(new Samples.Forgetful(7)));
                } catch (IllegalArgumentException expected) {
                    bolt.out.emit(new Values(new Samples.Batch(7)));
                }
            }
            case "forget" -> bolt.record(System.getProperty("greeting"));
            case "leak" -> {
                while (true) {
                    LEAKED.add(new byte[100]);
                }
            }
            case "exit" -> {
                Runtime.getRuntime().addShutdownHook(new Thread(() -> Utils.sleep(Long.MAX_VALUE)));
                System.exit(0);
            }
            case "hang" -> {
                bolt.out.reportError(new IllegalStateException("the database is slow"));
                Utils.sleep(Long.MAX_VALUE);
            }
            case "extend" -> {
                for (int step = 0; step < 30; step++) {
                    bolt.out.resetTimeout(tuple);
                    Utils.sleep(200);
                }
                bolt.out.ack(tuple);
            }
            default -> throw new IllegalArgumentException(fault);
        }
    }
}
