package squall.storm;

import java.io.IOException;
import java.lang.reflect.Constructor;
import java.lang.reflect.Method;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import org.apache.storm.Config;
import org.apache.storm.Constants;
import org.apache.storm.hooks.IWorkerHook;
import org.apache.storm.metrics2.StormMetricRegistry;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.task.WorkerTopologyContext;
import org.apache.storm.tuple.Fields;
import org.apache.storm.utils.Utils;

/** The data that the tasks of a Storm worker share. */
final class Worker {
    /** A task, by Storm's ID, with its component and that component's streams. */
    record Place(int task, String component, List<String> streams) {}

    final Job job;
    /** The tasks that run in this process now, in ascending order. */
    final List<Integer> localTasks = new CopyOnWriteArrayList<>();

    /** During a rebalance, a task can have a second instance that waits to start. */
    private final Map<Integer, Integer> instances = new HashMap<>();
    private final Path resources;
    private final Path pids;
    private final int port;
    private final List<Place> places = new ArrayList<>();
    private final int[] squallIds;
    private final Map<String, List<Integer>> tasksOf = new HashMap<>();
    private final Map<String, Map<String, Fields>> fields = new HashMap<>();
    private final Map<String, Object> sharedResources = new HashMap<>();
    private final Map<String, Object> userResources = new ConcurrentHashMap<>();
    private final StormMetricRegistry metrics = new StormMetricRegistry();

    Worker(Job job, Path folder, int port) throws IOException {
        this.job = job;
        this.port = port;
        resources = Files.createDirectories(folder.resolve("resources")).normalize();
        pids = Files.createDirectories(folder.resolve("pids"));

        squallIds = new int[job.tasks().lastKey() + 1];
        for (Map.Entry<Integer, String> task : job.tasks().entrySet()) {
            places.add(new Place(task.getKey(), task.getValue(), job.streams(task.getValue())));
            squallIds[task.getKey()] = places.size();
            tasksOf.computeIfAbsent(task.getValue(), name -> new ArrayList<>()).add(task.getKey());
        }

        fields.put(Constants.SYSTEM_COMPONENT_ID, Map.of(Constants.SYSTEM_TICK_STREAM_ID, new Fields("rate_secs")));
        for (String component : job.components()) {
            Map<String, Fields> streams = new HashMap<>();
            job.common(component).get_streams().forEach((name, it) -> streams.put(name, new Fields(it.get_output_fields())));
            fields.put(component, streams);
        }

        int threads = Job.number(job.conf(), Config.TOPOLOGY_WORKER_SHARED_THREAD_POOL_SIZE, 4);
        sharedResources.put(WorkerTopologyContext.SHARED_EXECUTOR, Executors.newFixedThreadPool(threads));
    }

    /** Returns the task with this ID of Squall's. */
    Place place(int squallId) {
        return places.get(squallId - 1);
    }

    int squallId(int task) {
        return squallIds[task];
    }

    TopologyContext context(int task) {
        return new TopologyContext(
                job.topology(), job.conf(), job.tasks(), tasksOf, fields, Map.of(), (String) job.conf().get(Config.STORM_ID),
                resources.toString(), pids.toString(), task, port, localTasks, sharedResources, userResources,
                new HashMap<>(), new HashMap<>(), new AtomicBoolean(), metrics);
    }

    synchronized void add(int task) {
        if (instances.merge(task, 1, Integer::sum) == 1) {
            localTasks.add(-1 - Collections.binarySearch(localTasks, task), task);
        }
    }

    synchronized void remove(int task) {
        if (instances.merge(task, -1, Integer::sum) == 0) {
            localTasks.remove(Integer.valueOf(task));
        }
    }

    /** Lets a task's next instance register the same metrics. */
    void removeMetrics(int task) {
        List<Map<String, ?>> kinds = List.of(
                metrics.getTaskGauges(task), metrics.getTaskCounters(task), metrics.getTaskMeters(task),
                metrics.getTaskTimers(task), metrics.getTaskHistograms(task));
        metrics.getRegistry().removeMatching((name, metric) -> kinds.stream().anyMatch(it -> it.containsValue(metric)));
    }

    /** Unpacks the scripts of shell components, and starts the metrics reporters and the worker hooks. */
    void start(Path jar) throws IOException, ReflectiveOperationException {
        try (ZipFile zip = new ZipFile(jar.toFile())) {
            for (ZipEntry entry : Collections.list(zip.entries())) {
                if (entry.isDirectory() || !entry.getName().startsWith("resources/")) {
                    continue;
                }

                Path file = resources.resolveSibling(entry.getName()).normalize();
                if (file.startsWith(resources)) {
                    Files.createDirectories(file.getParent());
                    Files.copy(zip.getInputStream(entry), file, StandardCopyOption.REPLACE_EXISTING);
                    file.toFile().setExecutable(true);
                }
            }
        }

        metrics.start(job.conf(), port);

        Method startHook = hookMethod();
        for (ByteBuffer bytes : job.topology().is_set_worker_hooks() ? job.topology().get_worker_hooks() : List.<ByteBuffer>of()) {
            IWorkerHook hook = Utils.javaDeserialize(Utils.toByteArray(bytes), IWorkerHook.class);
            startHook.invoke(hook, job.conf(), hookContext(startHook.getParameterTypes()[1].getConstructors()[0]));
            Runtime.getRuntime().addShutdownHook(new Thread(hook::shutdown));
        }
    }

    /** Returns a hook's `start` method, whose context has different types in different versions of Storm. */
    private static Method hookMethod() {
        List<Method> methods = Arrays.stream(IWorkerHook.class.getMethods()).filter(it -> it.getName().equals("start")).toList();
        return methods.stream().filter(it -> !it.isAnnotationPresent(Deprecated.class)).findAny().orElse(methods.get(0));
    }

    private Object hookContext(Constructor<?> constructor) throws ReflectiveOperationException {
        Object[] known = {
            job.topology(), job.conf(), job.tasks(), tasksOf, fields, job.conf().get(Config.STORM_ID),
            resources.toString(), pids.toString(), port, localTasks, sharedResources, userResources,
        };
        return constructor.newInstance(Arrays.copyOf(known, constructor.getParameterCount()));
    }
}
