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
import org.apache.storm.Thrift;
import org.apache.storm.daemon.StormCommon;
import org.apache.storm.generated.ComponentCommon;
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
 * @param tasks the component of each task ID. The IDs are those that Storm assigns, with gaps for its ackers, because
 *     state providers include them in their keys.
 */
record Job(StormTopology topology, Map<String, Object> conf, TreeMap<Integer, String> tasks) implements Serializable {
    /** Completes a submission as Nimbus does. */
    static Job of(String name, Map<String, Object> settings, StormTopology topology) throws InvalidTopologyException {
        Job job = new Job(topology.deepCopy(), new HashMap<>(Utils.readStormConfig()), new TreeMap<>());
        job.conf.putAll(settings);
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
        job.tasks.values().removeIf(Utils::isSystemId);
        return job;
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
        return ThriftTopologyUtils.getComponentIds(topology).stream().sorted().toList();
    }

    /** Returns a component's streams. Messages identify a stream by its index in this list. */
    List<String> streams(String component) {
        return common(component).get_streams().keySet().stream().sorted().toList();
    }

    ComponentCommon common(String component) {
        return ThriftTopologyUtils.getComponentCommon(topology, component);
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

    /** Creates a new instance of a spout or bolt. */
    Object instantiate(String component) {
        Object code = Utils.getSetComponentObject(isSpout(component)
                ? topology.get_spouts().get(component).get_spout_object()
                : topology.get_bolts().get(component).get_bolt_object());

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
