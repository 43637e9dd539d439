package squall.storm;

import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import org.apache.storm.generated.ClusterSummary;
import org.apache.storm.generated.KillOptions;
import org.apache.storm.generated.Nimbus;
import org.apache.storm.generated.NotAliveException;
import org.apache.storm.generated.StormTopology;
import org.apache.storm.generated.SubmitOptions;
import org.apache.storm.generated.TopologyInfo;
import org.apache.storm.generated.TopologyInitialStatus;
import org.apache.storm.generated.TopologySummary;
import org.apache.storm.utils.NimbusClient;
import org.apache.storm.utils.Utils;

/**
 * Runs a jar's main class, and passes its calls of Nimbus to Squall as lines of JSON. Standard input is the socket.
 *
 * <p>In a local run, the topologies run in this JVM too. It then lasts until Squall closes the socket.
 */
public final class Submit implements InvocationHandler {
    private final BufferedReader answers =
            new BufferedReader(new InputStreamReader(new FileInputStream(FileDescriptor.in), StandardCharsets.UTF_8));
    private final OutputStream requests = new FileOutputStream(FileDescriptor.in);
    private final Path folder;
    private final String jar = System.getProperty("storm.jar");
    /** In a local run, a thread reads the answers, so that it also sees the socket close. */
    private final Thread listener = new Thread(this::listen, "squall-submit");
    private final BlockingQueue<String> heard = new ArrayBlockingQueue<>(1);

    private Submit(Path folder) {
        this.folder = folder;
    }

    static boolean isLocal() {
        return Boolean.getBoolean("squall.local");
    }

    /** Takes a folder for the topologies, the main class and its arguments. */
    public static void main(String[] args) throws IOException {
        System.setIn(InputStream.nullInputStream());
        Submit submit = new Submit(Path.of(args[0]));
        Class<?>[] nimbus = {Nimbus.Iface.class};
        new NimbusClient.LocalOverride((Nimbus.Iface) Proxy.newProxyInstance(Submit.class.getClassLoader(), nimbus, submit));
        if (isLocal()) {
            submit.listener.setDaemon(true);
            submit.listener.start();
        }

        try {
            Method main = Class.forName(args[1]).getMethod("main", String[].class);
            main.setAccessible(true);
            main.invoke(null, (Object) Arrays.copyOfRange(args, 2, args.length));
        } catch (ClassNotFoundException | NoSuchMethodException e) {
            submit.ask("fail", "the jar has no class " + args[1] + " with a main method");
        } catch (InvocationTargetException e) {
            submit.fail(e.getCause());
        } catch (ReflectiveOperationException | LinkageError e) {
            submit.fail(e);
        }

        if (isLocal()) {
            awaitOwnThreads();
            submit.ask("end", null);
            Ending.join(submit.listener, 0);
        }
    }

    /** Waits for the threads that would keep the main class's JVM alive. Those of its topologies are in other groups. */
    private static void awaitOwnThreads() {
        Thread self = Thread.currentThread();
        boolean hasWaited = true;
        while (hasWaited) {
            hasWaited = false;
            for (Thread thread : Thread.getAllStackTraces().keySet()) {
                if (thread != self && !thread.isDaemon() && self.getThreadGroup().parentOf(thread.getThreadGroup())) {
                    Thread.interrupted();
                    Ending.join(thread, 0);
                    hasWaited = true;
                }
            }
        }
    }

    private void listen() {
        try {
            for (String answer = answers.readLine(); answer != null; answer = answers.readLine()) {
                heard.add(answer);
            }
        } catch (IOException e) {
            // Squall has ended.
        }
        System.exit(0);
    }

    /** Reports the main class's failure. Squall does not answer. */
    private void fail(Throwable error) throws IOException {
        Unsupported feature = Unsupported.causing(error);
        if (feature != null) {
            ask("refuse", Map.of("feature", feature.getMessage(), "next_step", feature.nextStep));
        }

        error.printStackTrace();
        ask(Errors.has(error, ClassNotFoundException.class) ? "lack_class" : "fail", Errors.summary(error));
    }

    @Override
    public Object invoke(Object proxy, Method method, Object[] args) throws Exception {
        try {
            return method.getDeclaringClass() == Object.class ? method.invoke(this, args) : call(method.getName(), args);
        } catch (Unsupported e) {
            // The main class might swallow the exception, and appear to have succeeded.
            fail(e);
            throw e;
        }
    }

    private Object call(String method, Object[] args) throws Exception {
        return switch (method) {
            // Squall checks the name at submission, and ships the jar itself.
            case "isTopologyNameAllowed" -> true;
            case "beginFileUpload" -> "squall";
            case "uploadChunk", "finishFileUpload" -> null;
            case "submitTopology" -> submit(args, new SubmitOptions(TopologyInitialStatus.ACTIVE));
            case "submitTopologyWithOpts" -> submit(args, (SubmitOptions) args[4]);
            case "killTopology" -> kill((String) args[0], new KillOptions());
            case "killTopologyWithOpts" -> kill((String) args[0], (KillOptions) args[1]);
            case "getClusterInfo" -> new ClusterSummary(List.of(), topologies(), List.of());
            case "getTopologySummaries" -> topologies();
            case "getTopologySummary", "getTopologySummaryByName" -> topology((String) args[0]);
            case "getTopologyInfo", "getTopologyInfoWithOpts", "getTopologyInfoByName", "getTopologyInfoByNameWithOpts" -> {
                TopologySummary it = topology((String) args[0]);
                yield new TopologyInfo(it.get_id(), it.get_name(), it.get_uptime_secs(), List.of(), it.get_status(), Map.of());
            }
            default -> throw Unsupported.nimbusCall(method);
        };
    }

    private Object submit(Object[] args, SubmitOptions options) throws Exception {
        Job job = Job.of((String) args[0], Utils.parseJson((String) args[2]), (StormTopology) args[3]);
        Unsupported.check(job, options);

        Path file = Files.createTempFile(folder, "job", null);
        Files.write(file, Utils.javaSerialize(job));

        List<String> warnings = Unsupported.warnings(job);
        String unmet = isLocal() ? Graph.unmetSetting(job) : null;
        if (unmet != null) {
            warnings.add(args[0] + " needs " + unmet + ", so it gets its own JVM, and shares no static fields with the main class");
        }
        LocalSocket socket = isLocal() && unmet == null ? new LocalSocket(Path.of(file + ".socket")) : null;

        Map<String, Object> request = new HashMap<>();
        request.put("graph", Graph.describe(job));
        request.put("file", file.toString());
        request.put("socket", socket == null ? null : socket.path.toString());
        request.put("inactive", options.get_initial_status() == TopologyInitialStatus.INACTIVE);
        request.put("warnings", warnings);
        ask("submit", request);

        if (socket != null) {
            Host.startLocal(socket, file, Path.of(jar));
        }
        return null;
    }

    private Object kill(String name, KillOptions options) throws IOException, NotAliveException {
        Map<String, Object> request = new HashMap<>();
        request.put("name", topology(name).get_name());
        request.put("wait_seconds", options.is_set_wait_secs() ? Math.max(options.get_wait_secs(), 0) : null);
        return ask("kill", request);
    }

    private TopologySummary topology(String name) throws IOException, NotAliveException {
        return topologies().stream()
                .filter(it -> it.get_name().equals(name))
                .findAny()
                .orElseThrow(() -> new NotAliveException(name + " is not alive"));
    }

    private List<TopologySummary> topologies() throws IOException {
        List<TopologySummary> topologies = new ArrayList<>();
        for (Object item : (List<?>) ask("list", null).get("topologies")) {
            Map<?, ?> it = (Map<?, ?>) item;
            String name = (String) it.get("name");
            topologies.add(new TopologySummary(
                    name,
                    name,
                    Job.number(it, "tasks", 0),
                    Job.number(it, "executors", 0),
                    Job.number(it, "workers", 0),
                    Job.number(it, "uptime_seconds", 0),
                    (String) it.get("status")));
        }
        return topologies;
    }

    /** Sends a request, and returns the answer. If the request fails, Squall reports that and never answers. */
    private synchronized Map<String, Object> ask(String kind, Object body) throws IOException {
        Map<String, Object> request = new HashMap<>();
        request.put(kind, body);
        requests.write(Job.json(request));
        requests.write('\n');

        String answer = isLocal() ? awaitAnswer() : answers.readLine();
        if (answer == null) {
            System.exit(1);
        }
        return Utils.parseJson(answer);
    }

    /** An interrupt must not leave the answer to the next request. */
    private String awaitAnswer() {
        try {
            return heard.take();
        } catch (InterruptedException e) {
            String answer = awaitAnswer();
            Thread.currentThread().interrupt();
            return answer;
        }
    }
}
