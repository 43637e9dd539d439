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

/** Runs a jar's main class, and passes its calls of Nimbus to Squall as lines of JSON. Standard input is the socket. */
public final class Submit implements InvocationHandler {
    private final BufferedReader answers =
            new BufferedReader(new InputStreamReader(new FileInputStream(FileDescriptor.in), StandardCharsets.UTF_8));
    private final OutputStream requests = new FileOutputStream(FileDescriptor.in);
    private final Path folder;

    private Submit(Path folder) {
        this.folder = folder;
    }

    /** Takes a folder for the topologies, the main class and its arguments. */
    public static void main(String[] args) throws IOException {
        System.setIn(InputStream.nullInputStream());
        Submit submit = new Submit(Path.of(args[0]));
        Class<?>[] nimbus = {Nimbus.Iface.class};
        new NimbusClient.LocalOverride((Nimbus.Iface) Proxy.newProxyInstance(Submit.class.getClassLoader(), nimbus, submit));

        try {
            Method main = Class.forName(args[1]).getMethod("main", String[].class);
            main.setAccessible(true);
            main.invoke(null, (Object) Arrays.copyOfRange(args, 2, args.length));
        } catch (ClassNotFoundException | NoSuchMethodException e) {
            System.err.println("the jar has no class " + args[1] + " with a main method");
            System.exit(1);
        } catch (InvocationTargetException e) {
            submit.fail(e.getCause());
        } catch (ReflectiveOperationException | LinkageError e) {
            submit.fail(e);
        }
    }

    private void fail(Throwable error) throws IOException {
        Unsupported feature = Unsupported.causing(error);
        if (feature != null) {
            ask("refuse", Map.of("feature", feature.getMessage(), "next_step", feature.nextStep));
        }

        error.printStackTrace();
        System.err.println(Errors.summary(error));
        System.exit(1);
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
        return ask("submit", Map.of(
                "graph", Graph.describe(job),
                "file", file.toString(),
                "inactive", options.get_initial_status() == TopologyInitialStatus.INACTIVE,
                "warnings", Unsupported.warnings(job)));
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

    /** Sends a request, and returns the answer. If the request fails, Squall reports that and ends this process. */
    private synchronized Map<String, Object> ask(String kind, Object body) throws IOException {
        Map<String, Object> request = new HashMap<>();
        request.put(kind, body);
        requests.write(Job.json(request));
        requests.write('\n');

        String answer = answers.readLine();
        if (answer == null) {
            Runtime.getRuntime().halt(1);
        }
        return Utils.parseJson(answer);
    }
}
