package squall.storm;

import java.lang.management.ManagementFactory;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.storm.Config;
import org.apache.storm.Thrift;
import org.apache.storm.daemon.StormCommon;
import org.apache.storm.generated.ComponentCommon;
import org.apache.storm.generated.GlobalStreamId;
import org.apache.storm.utils.Utils;

/** Describes a job in the form that `graph.rs` reads. */
final class Graph {
    private static final int DEFAULT_HEAP_MIB = 768;
    /** The starts of options that change only a JVM's speed, heap or logs. */
    private static final List<String> TUNING = List.of("-Xm", "-XX:", "-Xlog", "-verbose", "-server");

    private Graph() {}

    static Map<String, Object> describe(Job job) {
        Map<String, Object> conf = job.conf();
        int workers = Math.max(Job.number(conf, Config.TOPOLOGY_WORKERS, 1), 1);
        boolean timesOut = !Boolean.FALSE.equals(conf.get(Config.TOPOLOGY_ENABLE_MESSAGE_TIMEOUTS));

        return Map.of(
                "name", conf.get(Config.TOPOLOGY_NAME),
                "workers", workers,
                "has_ackers", StormCommon.hasAckers(conf),
                "message_timeout_seconds", timesOut ? job.messageTimeout() : 365 * 86_400,
                "jvm", jvm(job, workers),
                "components", job.components().stream().map(name -> component(job, name)).toList());
    }

    private static Map<String, Object> component(Job job, String name) {
        ComponentCommon common = job.common(name);

        List<Object> streams = new ArrayList<>();
        for (String stream : job.streams(name)) {
            streams.add(Map.of("name", stream, "fields", common.get_streams().get(stream).get_output_fields()));
        }

        List<Object> inputs = new ArrayList<>();
        for (GlobalStreamId input : common.get_inputs().keySet().stream().sorted().toList()) {
            String from = input.get_componentId();
            // Storm lets a bolt subscribe to its system streams. Ticks arrive without a subscription.
            int stream = Utils.isSystemId(from) ? -1 : job.streams(from).indexOf(input.get_streamId());
            if (stream >= 0) {
                inputs.add(Map.of("component", job.components().indexOf(from), "stream", stream));
            }
        }

        return Map.of(
                "name", name,
                "is_spout", job.isSpout(name),
                "executors", executors(job, name),
                "tasks", Job.number(job.conf(name), Config.TOPOLOGY_TASKS, 1),
                "cpu_percent", Math.max(Job.number(job.conf(name), Config.TOPOLOGY_COMPONENT_CPU_PCORE_PERCENT, 10), 1),
                "has_lag", job.isSpout(name) && KafkaLag.isKnown(job.instantiate(name)),
                "streams", streams,
                "inputs", inputs);
    }

    private static int executors(Job job, String name) {
        return Math.min(Thrift.getParallelismHint(job.common(name)), Job.number(job.conf(name), Config.TOPOLOGY_TASKS, 1));
    }

    /** Returns a setting of the topology that this JVM lacks, or null if the topology can run in it. */
    static String unmetSetting(Job job) {
        Map<String, Object> conf = job.conf();
        List<String> present = ManagementFactory.getRuntimeMXBean().getInputArguments();
        for (String option : options(conf)) {
            if (!present.contains(option) && TUNING.stream().noneMatch(option::startsWith)) {
                // The value can be a password.
                return "the JVM option " + option.split("=")[0];
            }
        }

        double heap = Utils.parseJvmHeapMemByChildOpts(options(conf), (double) heap(job, 1));
        // A JVM reports a little less than its -Xmx.
        if (heap > DEFAULT_HEAP_MIB && 0.85 * heap > Runtime.getRuntime().maxMemory() >> 20) {
            return "the JVM option -Xmx" + (long) heap + "m";
        }

        for (Map.Entry<?, ?> variable : environment(conf).entrySet()) {
            if (!String.valueOf(variable.getValue()).equals(System.getenv(variable.getKey().toString()))) {
                return "the variable " + variable.getKey();
            }
        }
        return Job.list(conf, Config.TOPOLOGY_CLASSPATH).isEmpty() ? null : Config.TOPOLOGY_CLASSPATH;
    }

    private static Map<String, Object> jvm(Job job, int workers) {
        Map<String, Object> conf = job.conf();
        Map<String, Object> properties = new HashMap<>();
        for (String key : List.of(Config.STORM_ID, Config.STORM_LOCAL_DIR, "storm.log.dir")) {
            if (conf.get(key) != null) {
                properties.put(key, conf.get(key).toString());
            }
        }

        int silence = Job.number(conf, Config.SUPERVISOR_WORKER_TIMEOUT_SECS, 30);
        return Map.of(
                "heap_mib", heap(job, workers),
                "properties", properties,
                "options", options(conf),
                "class_path", Job.list(conf, Config.TOPOLOGY_CLASSPATH),
                "environment", environment(conf),
                "timeout_seconds", Job.number(conf, "topology.worker.timeout.secs", silence));
    }

    private static Map<?, ?> environment(Map<String, Object> conf) {
        return conf.get(Config.TOPOLOGY_ENVIRONMENT) instanceof Map<?, ?> variables ? variables : Map.of();
    }

    private static int heap(Job job, int workers) {
        int declaredHeap = 0;
        for (String name : job.components()) {
            Map<String, Object> own = Utils.parseJson(job.common(name).get_json_conf());
            declaredHeap += executors(job, name) * Job.number(own, Config.TOPOLOGY_COMPONENT_RESOURCES_ONHEAP_MEMORY_MB, 0);
        }
        return Math.max(Job.number(job.conf(), Config.WORKER_HEAP_MEMORY_MB, DEFAULT_HEAP_MIB), declaredHeap / workers);
    }

    private static List<String> options(Map<String, Object> conf) {
        List<Object> settings = new ArrayList<>();
        // The default has logging flags that current JVMs warn about.
        if (!Utils.readDefaultConfig().get(Config.WORKER_CHILDOPTS).equals(conf.get(Config.WORKER_CHILDOPTS))) {
            settings.addAll(Job.list(conf, Config.WORKER_CHILDOPTS));
        }
        settings.addAll(Job.list(conf, Config.TOPOLOGY_WORKER_CHILDOPTS));
        boolean hasOwnCollector = conf.get(Config.TOPOLOGY_WORKER_GC_CHILDOPTS) != null;
        settings.addAll(Job.list(conf, hasOwnCollector ? Config.TOPOLOGY_WORKER_GC_CHILDOPTS : Config.WORKER_GC_CHILDOPTS));

        String id = (String) conf.get(Config.STORM_ID);
        List<String> options = new ArrayList<>();
        for (Object setting : settings) {
            options.addAll(List.of(setting.toString().replace("%TOPOLOGY-ID%", id).split("\\s+")));
        }
        options.removeIf(String::isEmpty);
        return options;
    }
}
