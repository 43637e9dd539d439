import java.io.File;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.storm.StormSubmitter;
import org.apache.storm.generated.SubmitOptions;
import org.apache.storm.generated.TopologyInitialStatus;
import org.apache.storm.hooks.BaseTaskHook;
import org.apache.storm.hooks.BaseWorkerHook;
import org.apache.storm.spout.SpoutOutputCollector;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.task.WorkerUserContext;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseRichSpout;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.Utils;

/**
 * An inactive topology whose spout takes the files in a folder as messages, on a thread that it never stops.
 * That thread emits the message `urgent` itself.
 */
public final class Listener {
    private Listener() {}

    public static void main(String[] args) throws Exception {
        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("inbox", new Inbox(args[0])).setNumTasks(2);
        builder.setBolt("store", Parts.Lambda.acking((bolt, it) -> {
            Utils.sleep(20);
            bolt.record("got " + it.getValue(0));
        })).globalGrouping("inbox").addConfiguration("lifecycle", 1);
        builder.addWorkerHook(new Hook());

        SubmitOptions inactive = new SubmitOptions(TopologyInitialStatus.INACTIVE);
        StormSubmitter.submitTopology("listener", Map.of(), builder.createTopology(), inactive);
    }

    private static final class Inbox extends BaseRichSpout {
        private static final long serialVersionUID = 1;

        private final String folder;
        private transient Queue<String> taken;
        private transient SpoutOutputCollector out;

        Inbox(String folder) {
            this.folder = folder;
        }

        @Override
        public void open(Map<String, Object> conf, TopologyContext context, SpoutOutputCollector out) {
            this.out = out;
            taken = new ConcurrentLinkedQueue<>();
            new Thread(this::listen).start();

            Parts.record(context, "open"
                    + " id=" + context.getStormId().equals(System.getProperty("storm.id"))
                    + " port=" + context.getThisWorkerPort().equals(Integer.getInteger("worker.port"))
                    + " logs=" + new File(System.getProperty("storm.log.dir")).isDirectory()
                    + " conf=" + (Listener.class.getResource("/site.properties") != null));
        }

        private void listen() {
            while (true) {
                for (File message : new File(folder).listFiles()) {
                    if (!message.delete()) {
                        continue;
                    }

                    if (message.getName().equals("urgent")) {
                        out.emit(new Values("urgent"));
                    } else {
                        taken.add(message.getName());
                    }
                    Utils.sleep(1);
                }
                Utils.sleep(10);
            }
        }

        @Override
        public void nextTuple() {
            String message = taken.poll();
            if (message != null) {
                out.emit(new Values(message));
            }
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("message"));
        }
    }

    private static final class Hook extends BaseWorkerHook {
        private static final long serialVersionUID = 1;

        private String out;

        @Override
        public void start(Map<String, Object> conf, WorkerUserContext context) {
            out = (String) conf.get("out");
            long tasks = context.getThisWorkerTasks().stream().filter(it -> !Utils.isSystemId(context.getComponentId(it))).count();
            Parts.append(out, "worker start " + tasks);
        }

        @Override
        public void shutdown() {
            Parts.append(out, "worker shutdown");
        }
    }

    /** Records its cleanup in the bolt. */
    public static final class TaskHook extends BaseTaskHook {
        private TopologyContext context;

        @Override
        public void prepare(Map<String, Object> conf, TopologyContext context) {
            this.context = context;
        }

        @Override
        public void cleanup() {
            if (context.getThisComponentId().equals("store")) {
                // Longer than the half second in which the tasks of other topologies must stop.
                Utils.sleep(700);
                Parts.record(context, "unhook");
            }
        }
    }
}
