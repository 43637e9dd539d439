package squall.storm;

import java.io.Serializable;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.apache.storm.Config;
import org.apache.storm.Constants;
import org.apache.storm.Thrift;
import org.apache.storm.daemon.StormCommon;
import org.apache.storm.generated.Bolt;
import org.apache.storm.generated.ComponentCommon;
import org.apache.storm.generated.ComponentObject;
import org.apache.storm.generated.InvalidTopologyException;
import org.apache.storm.generated.JavaObject;
import org.apache.storm.generated.ShellComponent;
import org.apache.storm.generated.StormTopology;
import org.apache.storm.spout.ShellSpout;
import org.apache.storm.task.ShellBolt;
import org.apache.storm.utils.ThriftTopologyUtils;
import org.apache.storm.utils.Utils;

/**
 * A submitted topology with its complete configuration.
 *
 * @param topology the topology as its components see it
 * @param wired the same with the metrics consumers and their streams. This is the graph that runs.
 * @param tasks the component of each task ID. The IDs are those that Storm assigns, with gaps for its ackers, because
 *     state providers include them in their keys.
 */
record Job(StormTopology topology, StormTopology wired, Map<String, Object> conf, TreeMap<Integer, String> tasks)
        implements Serializable {
    /** Completes a submission as Nimbus does. */
    static Job of(String name, Map<String, Object> settings, StormTopology topology) throws InvalidTopologyException {
        StormTopology copy = topology.deepCopy();
        Job job = new Job(copy, copy, new HashMap<>(Utils.readStormConfig()), new TreeMap<>());
        boolean hasZooKeeperLogin = job.conf.get(Config.STORM_ZOOKEEPER_AUTH_SCHEME) != null;
        job.conf.putAll(settings);

        // Each submission generates a password, which would lock the next one out of Trident's nodes.
        if (!hasZooKeeperLogin) {
            job.conf.remove(Config.STORM_ZOOKEEPER_TOPOLOGY_AUTH_SCHEME);
            job.conf.remove(Config.STORM_ZOOKEEPER_TOPOLOGY_AUTH_PAYLOAD);
        }
        // The name belongs to the machine that submits.
        job.conf.remove(Config.STORM_LOCAL_HOSTNAME);

        job.conf.put(Config.TOPOLOGY_NAME, name);
        job.conf.put(Config.STORM_ID, name + "-" + System.currentTimeMillis());
        job.mergeSerializers();

        for (String component : job.components()) {
            ComponentCommon common = job.common(component);
            Map<String, Object> merged = job.conf(component);
            int wanted = number(merged, Config.TOPOLOGY_TASKS, Thrift.getParallelismHint(common));

            Map<String, Object> own = Utils.parseJson(common.get_json_conf());
            own.put(Config.TOPOLOGY_TASKS, Math.min(wanted, number(merged, Config.TOPOLOGY_MAX_TASK_PARALLELISM, wanted)));
            common.set_json_conf(new String(json(own), StandardCharsets.UTF_8));
        }

        // This also validates the graph.
        job.tasks.putAll(StormCommon.stormTaskInfo(job.topology, job.conf));

        Job complete = new Job(copy, job.withConsumers(), job.conf, job.tasks);
        complete.tasks.values().retainAll(complete.components());
        return complete;
    }

    private StormTopology withConsumers() {
        StormTopology graph = topology.deepCopy();
        Map<String, Bolt> consumers = StormCommon.metricsConsumerBoltSpecs(conf, graph);
        for (String name : missingConsumers()) {
            // A second consumer of one class has a number after its name.
            consumers.keySet().removeIf(id -> id.replaceFirst("#\\d+$", "").equals(Constants.METRICS_COMPONENT_ID_PREFIX + name));
        }

        if (!consumers.isEmpty()) {
            StormCommon.addMetricStreams(graph);
            consumers.forEach(graph::put_to_bolts);
        }
        return graph;
    }

    /** Returns the metrics consumers whose classes no worker would find. */
    List<String> missingConsumers() {
        List<String> missing = new ArrayList<>();
        for (Object entry : list(conf, Config.TOPOLOGY_METRICS_CONSUMER_REGISTER)) {
            String name = String.valueOf(((Map<?, ?>) entry).get("class"));
            boolean isShipped = Job.class.getClassLoader().getResource(name.replace('.', '/') + ".class") != null;
            if (!isShipped && list(conf, Config.TOPOLOGY_CLASSPATH).isEmpty()) {
                missing.add(name);
            }
        }
        return missing;
    }

    /** Returns true if the topology has a metrics consumer or reporter. */
    boolean hasMetricsReaders() {
        return wired.get_bolts_size() > topology.get_bolts_size() || !list(conf, Config.TOPOLOGY_METRICS_REPORTERS).isEmpty();
    }

    /** Gives all components the same Kryo registrations, so that they agree on the IDs of classes. */
    private void mergeSerializers() {
        Map<Object, Object> classes = new TreeMap<>();
        Set<Object> decorators = new LinkedHashSet<>();
        List<Map<String, Object>> layers = new ArrayList<>(components().stream().map(this::conf).toList());
        layers.add(conf);

        for (Map<String, Object> layer : layers) {
            decorators.addAll(list(layer, Config.TOPOLOGY_KRYO_DECORATORS));
            for (Object entry : list(layer, Config.TOPOLOGY_KRYO_REGISTER)) {
                if (entry instanceof Map<?, ?> withSerializer) {
                    classes.putAll(withSerializer);
                } else {
                    classes.put(entry, null);
                }
            }
        }

        conf.put(Config.TOPOLOGY_KRYO_REGISTER, classes);
        conf.put(Config.TOPOLOGY_KRYO_DECORATORS, new ArrayList<>(decorators));
    }

    /** Returns the components in the order in which both Storm and Squall number their tasks. */
    List<String> components() {
        return ThriftTopologyUtils.getComponentIds(wired).stream().sorted().toList();
    }

    /** Returns a component's streams. Messages identify a stream by its index in this list. */
    List<String> streams(String component) {
        return common(component).get_streams().keySet().stream().sorted().toList();
    }

    ComponentCommon common(String component) {
        return ThriftTopologyUtils.getComponentCommon(wired, component);
    }

    boolean isSpout(String component) {
        return topology.get_spouts().containsKey(component);
    }

    /** Returns the configuration with a component's overrides. */
    Map<String, Object> conf(String component) {
        Map<String, Object> merged = new HashMap<>(conf);
        merged.putAll(Utils.parseJson(common(component).get_json_conf()));
        return merged;
    }

    /** Returns the longest message timeout of any component, in seconds. */
    int messageTimeout() {
        int timeout = number(conf, Config.TOPOLOGY_MESSAGE_TIMEOUT_SECS, 30);
        for (String component : components()) {
            timeout = Math.max(timeout, number(conf(component), Config.TOPOLOGY_MESSAGE_TIMEOUT_SECS, 0));
        }
        return timeout;
    }

    ComponentObject code(String component) {
        return isSpout(component)
                ? wired.get_spouts().get(component).get_spout_object()
                : wired.get_bolts().get(component).get_bolt_object();
    }

    /** Creates a new instance of a spout or bolt. */
    Object instantiate(String component) {
        Object code = Utils.getSetComponentObject(code(component));
        if (code instanceof ShellComponent shell) {
            return isSpout(component) ? new ShellSpout(shell) : new ShellBolt(shell);
        }
        return code instanceof JavaObject object ? Thrift.instantiateJavaObject(object) : code;
    }

    static int number(Map<?, ?> conf, String key, int fallback) {
        Object value = conf.get(key);
        return value == null ? fallback : (int) Double.parseDouble(value.toString());
    }

    /** Returns a setting that can be absent, one value or a list. */
    static List<?> list(Map<String, Object> conf, String key) {
        Object value = conf.get(key);
        return value == null ? List.of() : value instanceof List<?> items ? items : List.of(value);
    }

    /** Encodes a map. Storm's versions have different JSON libraries, but all have these two methods. */
    static byte[] json(Map<String, Object> map) {
        return Utils.gunzip(Utils.toCompressedJsonConf(map));
    }
}
