package squall.storm;

import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.storm.utils.Utils;

/** Runs the part of a topology that one slot has. It opens tasks, passes frames to them, and sends heartbeats. */
public final class Host {
    /** The port of Storm's first worker. */
    private static final int LOCAL_PORT = 6_700;

    final Link link;

    private final Map<Integer, Task> tasks = new ConcurrentHashMap<>();
    private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
    private volatile Worker worker;
    private long beatsWithTasks;

    private Host(Link link) {
        this.link = link;
        Ending.add(this);
    }

    /**
     * Runs a JVM whose standard input is the socket. Takes the job's file, the topology's jar and the number that Storm's
     * API reports as the worker's port.
     */
    public static void main(String[] args) throws IOException {
        System.setIn(InputStream.nullInputStream());
        Thread.currentThread().setName("squall-host");
        Thread.setDefaultUncaughtExceptionHandler(Ending::onUncaught);

        Host host = new Host(new Link(new FileInputStream(FileDescriptor.in), new FileOutputStream(FileDescriptor.in)));
        host.serve(Path.of(args[0]), Path.of(args[1]), Integer.parseInt(args[2]));
        System.exit(0);
    }

    /** Runs a topology beside its main class, until Squall closes the socket. */
    static void startLocal(LocalSocket socket, Path file, Path jar) throws IOException {
        Host host = new Host(socket.accept());
        Runnable run = () -> {
            try (socket) {
                host.serve(file, jar, LOCAL_PORT);
                host.close();

                Ending.remove(host);
                host.timer.shutdown();
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        };

        Thread thread = new Thread(new Ending.TopologyThreads(), run, "squall-host");
        thread.setDaemon(false);
        thread.start();
    }

    private void serve(Path file, Path jar, int port) throws IOException {
        timer.scheduleWithFixedDelay(this::beat, 0, 1, TimeUnit.SECONDS);

        Job job = Utils.javaDeserialize(Files.readAllBytes(file), Job.class);
        worker = new Worker(job, Path.of(file + ".files"), port);
        worker.unpack(jar);
        link.send(0, Link.READY, "");

        // This loop never waits for a component, so one slow task cannot hold up the others.
        for (Link.Frame frame = link.receive(); frame != null; frame = link.receive()) {
            Task task = tasks.get(frame.channel());
            if (frame.kind() == Link.OPEN) {
                Worker.Place place = worker.place(frame.body().getChar());
                Outbox outbox = new Outbox(link, frame.channel());
                task = job.isSpout(place.component()) ? new SpoutTask(worker, place, outbox) : new BoltTask(worker, place, outbox);
                tasks.put(frame.channel(), task);
            } else if (task != null) {
                task.accept(frame);
            }
        }
    }

    private void beat() {
        link.send(0, Link.HEARTBEAT, "");
        tasks.values().removeIf(Task::isClosed);
        tasks.values().forEach(Task::watch);

        // The worker hooks of an inactive topology start too. By now, the slot has announced all its tasks.
        if (!tasks.isEmpty() && ++beatsWithTasks == 3) {
            new Thread(worker::start, "squall-hooks").start();
        }
    }

    /** Closes the tasks that are still open, and then runs the worker hooks. */
    synchronized void close() {
        List<Thread> closers = tasks.values().stream().map(Task::abort).toList();
        for (Thread closer : closers) {
            Ending.join(closer, 0);
        }

        if (worker != null) {
            worker.stop();
        }
    }
}
