package squall.storm;

import java.util.ArrayList;
import java.util.List;
import org.apache.storm.Config;
import org.apache.storm.drpc.DRPCSpout;
import org.apache.storm.drpc.ReturnResults;
import org.apache.storm.generated.SubmitOptions;
import org.apache.storm.trident.topology.MasterBatchCoordinator;
import org.apache.storm.trident.topology.TridentBoltExecutor;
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
    static void check(Job job, SubmitOptions options) {
        List<Object> components = job.components().stream().map(job::instantiate).toList();

        if (components.stream().anyMatch(it -> it instanceof MasterBatchCoordinator || it instanceof TridentBoltExecutor)) {
            throw new Unsupported("Trident", "port the topology to a pipeline, which is exactly once without ZooKeeper");
        }
        if (components.stream().anyMatch(it -> it instanceof DRPCSpout || it instanceof ReturnResults)) {
            throw drpc();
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

    /** Returns a warning for each setting that has no effect. */
    static List<String> warnings(Job job) {
        List<String> warnings = new ArrayList<>();
        var defaults = Utils.readDefaultConfig();

        for (String key : List.of(
                Config.TOPOLOGY_METRICS_CONSUMER_REGISTER,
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
