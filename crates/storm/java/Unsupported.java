package squall.storm;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.ObjectInputFilter;
import java.io.ObjectInputStream;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.storm.Config;
import org.apache.storm.drpc.DRPCSpout;
import org.apache.storm.drpc.ReturnResults;
import org.apache.storm.generated.ComponentObject;
import org.apache.storm.generated.SubmitOptions;
import org.apache.storm.trident.spout.RichSpoutBatchTriggerer;
import org.apache.storm.trident.topology.MasterBatchCoordinator;
import org.apache.storm.utils.Utils;

/** A feature of Storm that cannot work on Squall. The message is the feature's name. */
final class Unsupported extends RuntimeException {
    private static final long serialVersionUID = 1;

    final String nextStep;

    private Unsupported(String feature, String nextStep) {
        super(feature);
        this.nextStep = nextStep;
    }

    private static Unsupported drpc() {
        return new Unsupported("DRPC", "read requests from a broker, and write the results to another topic");
    }

    static Unsupported nimbusCall(String method) {
        return method.contains("Blob")
                ? new Unsupported("Storm's blob store", "put the files in the jar, or in one that you pass with --jars")
                : new Unsupported("Nimbus's " + method, "remove the call, and use the matching `squall` command");
    }

    /** Returns the feature whose absence explains an exception, or null. */
    static Unsupported causing(Throwable error) {
        for (Throwable cause : Errors.chain(error)) {
            if (cause instanceof Unsupported feature) {
                return feature;
            }

            String missing = cause instanceof ClassNotFoundException ? String.valueOf(cause.getMessage()) : "";
            if (missing.startsWith("org.apache.storm.LocalCluster")) {
                return new Unsupported("LocalCluster", "submit with StormSubmitter, and run `squall jar --local`");
            } else if (missing.startsWith("org.apache.storm.LocalDRPC")) {
                return drpc();
            } else if (missing.startsWith("backtype.storm.") || missing.startsWith("storm.trident.")) {
                return new Unsupported("the backtype.storm API", "build the jar against Storm 2");
            } else if (missing.startsWith("org.apache.storm.transactional.")) {
                return new Unsupported("transactional topologies", "port the topology to a pipeline, which is exactly once");
            }
        }
        return null;
    }

    /** Throws if a topology needs a missing feature. */
    static void check(Job job, SubmitOptions options) throws IOException, ClassNotFoundException {
        boolean isTrident = false;
        for (String name : job.components()) {
            Object component = job.instantiate(name);
            boolean wrapsDrpc = component instanceof RichSpoutBatchTriggerer && classesIn(job.code(name)).contains(DRPCSpout.class);
            if (wrapsDrpc || component instanceof DRPCSpout || component instanceof ReturnResults) {
                throw drpc();
            }
            isTrident |= component instanceof MasterBatchCoordinator;
        }

        // Trident would fall back to the ZooKeeper of a Storm cluster.
        if (isTrident && Job.list(job.conf(), Config.TRANSACTIONAL_ZOOKEEPER_SERVERS).isEmpty()) {
            String settings = "-c 'transactional.zookeeper.servers=[\"HOST\"]' -c transactional.zookeeper.port=2181";
            throw new Unsupported("Trident without ZooKeeper", "name a ZooKeeper for its transactions with " + settings);
        }
        if (options.is_set_creds() && options.get_creds().get_creds_size() > 0) {
            throw new Unsupported("Nimbus's credentials", "remove topology.auto-credentials, and log in from the components");
        }
        for (String key : job.conf().keySet()) {
            if (key.startsWith("squall.")) {
                throw new Unsupported("the setting " + key, "remove it; checkpoints and other `squall.` settings do not apply to a jar");
            }
        }
    }

    /** Returns the classes of all objects in a serialized component. */
    private static Set<Class<?>> classesIn(ComponentObject code) throws IOException, ClassNotFoundException {
        Set<Class<?>> classes = new HashSet<>();
        try (ObjectInputStream in = new ObjectInputStream(new ByteArrayInputStream(code.get_serialized_java()))) {
            in.setObjectInputFilter(object -> {
                classes.add(object.serialClass());
                return ObjectInputFilter.Status.UNDECIDED;
            });
            in.readObject();
        }
        return classes;
    }

    /** Returns a warning for each setting that has no effect. */
    static List<String> warnings(Job job) {
        List<String> warnings = new ArrayList<>();
        for (String name : job.missingConsumers()) {
            warnings.add("the metrics consumer " + name + " is ignored, because its class is missing; pass its jar with --jars");
        }

        var defaults = Utils.readDefaultConfig();
        for (String key : List.of(
                Config.TOPOLOGY_EVENTLOGGER_EXECUTORS,
                Config.TOPOLOGY_SCHEDULER_STRATEGY,
                Config.TOPOLOGY_SCHEDULER_FAVORED_NODES,
                Config.TOPOLOGY_SCHEDULER_UNFAVORED_NODES,
                Config.TOPOLOGY_RAS_CONSTRAINTS,
                Config.TOPOLOGY_ISOLATED_MACHINES,
                Config.TOPOLOGY_PRIORITY)) {
            Object value = job.conf().get(key);
            if (value != null && !value.toString().equals(String.valueOf(defaults.get(key)))) {
                warnings.add(key + " is ignored");
            }
        }
        return warnings;
    }
}
