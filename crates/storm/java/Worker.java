package squall.storm;

import com.codahale.metrics.SharedMetricRegistries;
import java.io.IOException;
import java.lang.reflect.Constructor;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.net.UnknownHostException;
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
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import org.apache.storm.Config;
import org.apache.storm.Constants;
import org.apache.storm.generated.StormTopology;
import org.apache.storm.hooks.IWorkerHook;
import org.apache.storm.metric.SystemBolt;
import org.apache.storm.metrics2.StormMetricRegistry;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.task.WorkerTopologyContext;
import org.apache.storm.tuple.Fields;
import org.apache.storm.utils.Utils;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The data that the tasks of a Storm worker share. */
final class Worker {
    /** A task, by Storm's ID, with its component and that component's streams. */
    record Place(int task, String component, List<String> streams) {}

    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);
    /** The name under which libraries look up the worker's metrics. */
    private static final String SHARED_REGISTRY = "worker-metrics-registry";

    final Job job;
    final int port;
    final Handoff handoff = new Handoff();
    final StormMetricRegistry registry = new StormMetricRegistry();
    /** The tasks that run in this process now, in ascending order. */
    final List<Integer> localTasks = new CopyOnWriteArrayList<>();

    /** During a rebalance, a task can have a second instance that waits to start. */
    private final Map<Integer, Integer> instances = new HashMap<>();
    private final Path resources;
    private final Path pids;
    private final List<Place> places = new ArrayList<>();
    private final int[] squallIds;
    private final Map<String, List<Integer>> tasksOf = new HashMap<>();
    private final Map<String, Map<String, Fields>> fields = new HashMap<>();
    private final Map<String, Object> sharedResources = new HashMap<>();
    private final Map<String, Object> userResources = new ConcurrentHashMap<>();
    private final ExecutorService sharedExecutor;
    private final List<IWorkerHook> startedHooks = new CopyOnWriteArrayList<>();
    /** The metrics of the JVM, and the task that sends them along with its own. */
    private final Metrics systemMetrics;
    private final AtomicReference<Task> systemSender = new AtomicReference<>();
    private final Object startLock = new Object();
    private final AtomicBoolean isRunning = new AtomicBoolean();
    private boolean hasStarted;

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
        sharedExecutor = Executors.newFixedThreadPool(threads);
        sharedResources.put(WorkerTopologyContext.SHARED_EXECUTOR, sharedExecutor);
        systemMetrics = new Metrics(this, Constants.SYSTEM_COMPONENT_ID, (int) Constants.SYSTEM_TASK_ID);
    }

    /** Returns the task with this ID of Squall's. */
    Place place(int squallId) {
        return places.get(squallId - 1);
    }

    int squallId(int task) {
        return squallIds[task];
    }

    String hostname() {
        try {
            return Utils.hostname();
        } catch (UnknownHostException e) {
            return "";
        }
    }

    /** Returns the context that a component sees. */
    TopologyContext context(int task, Metrics metrics) {
        return context(job.topology(), task, metrics);
    }

    /** Returns a context for routing, which also has the streams to the metrics consumers. */
    TopologyContext wiredContext(int task) {
        return context(job.wired(), task, new Metrics(this, job.tasks().get(task), task));
    }

    private TopologyContext context(StormTopology topology, int task, Metrics metrics) {
        return new TopologyContext(
                topology, job.conf(), job.tasks(), tasksOf, fields, Map.of(), (String) job.conf().get(Config.STORM_ID),
                resources.toString(), pids.toString(), task, port, localTasks, sharedResources, userResources,
                new HashMap<>(), metrics.registered, new AtomicBoolean(), registry);
    }

    /** Returns the metrics of the JVM to one task, and null to the others. A metrics consumer could not send them. */
    Metrics systemMetrics(Task task) {
        if (!Utils.isSystemId(task.place.component())) {
            systemSender.compareAndSet(null, task);
        }
        return systemSender.get() == task ? systemMetrics : null;
    }

    synchronized void add(int task) {
        if (instances.merge(task, 1, Integer::sum) == 1) {
            localTasks.add(-1 - Collections.binarySearch(localTasks, task), task);
            handoff.add(task);
        }
    }

    synchronized void remove(int task) {
        if (instances.merge(task, -1, Integer::sum) == 0) {
            localTasks.remove(Integer.valueOf(task));
            handoff.remove(task);
        }
    }

    /** Lets a task's next instance register the same metrics. */
    void removeMetrics(int task) {
        List<Map<String, ?>> kinds = List.of(
                registry.getTaskGauges(task), registry.getTaskCounters(task), registry.getTaskMeters(task),
                registry.getTaskTimers(task), registry.getTaskHistograms(task));
        registry.getRegistry().removeMatching((name, metric) -> kinds.stream().anyMatch(it -> it.containsValue(metric)));
    }

    /** Unpacks the scripts of shell components. */
    void unpack(Path jar) throws IOException {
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
    }

    /**
     * Starts the metrics reporters and the worker hooks, unless that is done. This must wait for the slot's tasks,
     * because a hook can ask for them.
     */
    void start() {
        synchronized (startLock) {
            if (hasStarted) {
                return;
            }
            hasStarted = true;
            isRunning.set(true);

            try {
                startMetrics();
                startHooks();
            } catch (ReflectiveOperationException | RuntimeException | LinkageError e) {
                // This does not return, so the lock keeps the other tasks from opening.
                Ending.crash(Thread.currentThread(), e instanceof InvocationTargetException ? e.getCause() : e);
            }
        }
    }

    /** Stops what `start` has started, once the tasks have closed. */
    void stop() {
        if (!isRunning.getAndSet(false)) {
            return;
        }

        sharedExecutor.shutdownNow();
        for (IWorkerHook hook : startedHooks) {
            try {
                hook.shutdown();
            } catch (RuntimeException e) {
                LOG.error("cannot stop a worker hook", e);
            }
        }

        registry.stop();
        SharedMetricRegistries.remove(SHARED_REGISTRY);
    }

    private void startMetrics() {
        registry.start(job.conf(), port);
        SharedMetricRegistries.add(SHARED_REGISTRY, registry.getRegistry());
        if (!job.hasMetricsReaders()) {
            return;
        }

        // Outside local mode, the bolt refuses to share a JVM with another topology.
        Map<String, Object> conf = new HashMap<>(job.conf());
        conf.put(Config.STORM_CLUSTER_MODE, "local");
        try {
            new SystemBolt().prepare(conf, context((int) Constants.SYSTEM_TASK_ID, systemMetrics), null);
        } catch (RuntimeException | LinkageError e) {
            LOG.warn("cannot register all metrics of the JVM", e);
        }
    }

    private void startHooks() throws ReflectiveOperationException {
        Method startHook = hookMethod();
        for (ByteBuffer bytes : job.topology().is_set_worker_hooks() ? job.topology().get_worker_hooks() : List.<ByteBuffer>of()) {
            IWorkerHook hook = Utils.javaDeserialize(Utils.toByteArray(bytes), IWorkerHook.class);
            startHook.invoke(hook, job.conf(), hookContext(startHook.getParameterTypes()[1].getConstructors()[0]));
            startedHooks.add(hook);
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
