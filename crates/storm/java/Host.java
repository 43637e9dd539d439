package squall.storm;

import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.storm.utils.Utils;
import org.slf4j.LoggerFactory;

/** The JVM of a slot. It opens tasks, passes frames to them, and sends heartbeats. */
public final class Host {
    /** Is freed to report that the heap is full. */
    private static byte[] reserve = new byte[4 << 20];
    private static final byte[] HEAP_IS_FULL = "java.lang.OutOfMemoryError\n".getBytes(StandardCharsets.UTF_8);

    private Host() {}

    /** Takes the job's file, the topology's jar and the number that Storm's API reports as the worker's port. */
    public static void main(String[] args) throws Exception {
        System.setIn(InputStream.nullInputStream());
        Thread.currentThread().setName("squall-host");
        Thread.setDefaultUncaughtExceptionHandler(Host::crash);
        Runtime.getRuntime().addShutdownHook(new Thread(Host::limitShutdown));

        // Linking this call needs memory, which `crash` may not have.
        System.err.write(HEAP_IS_FULL, 0, 0);

        Link link = new Link();
        Map<Integer, Task> tasks = new ConcurrentHashMap<>();
        Runnable heartbeat = () -> {
            link.send(0, Link.HEARTBEAT, "");
            tasks.values().removeIf(Task::isClosed);
            tasks.values().forEach(Task::watch);
        };
        Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(heartbeat, 0, 1, TimeUnit.SECONDS);

        Job job = Utils.javaDeserialize(Files.readAllBytes(Path.of(args[0])), Job.class);
        Worker worker = new Worker(job, Path.of(args[0] + ".files"), Integer.parseInt(args[2]));
        worker.start(Path.of(args[1]));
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
        System.exit(0);
    }

    /** Heartbeats continue after `System.exit`, so the slot would not notice a shutdown hook that blocks. */
    private static void limitShutdown() {
        new Thread(() -> {
            Utils.sleep(3_000);
            System.err.println("the shutdown hooks did not finish within 3 s");
            Runtime.getRuntime().halt(1);
        }).start();
    }

    /** Ends the process, as a Storm worker does. The slot reports the last line as the cause. */
    private static synchronized void crash(Thread thread, Throwable error) {
        reserve = null;
        try {
            LoggerFactory.getLogger(Host.class).error("uncaught exception", error);
            System.err.println(thread.getName() + " threw " + Errors.summary(error));
        } catch (Throwable e) {
            // Another thread has used up the reserve. This call allocates nothing.
            System.err.write(HEAP_IS_FULL, 0, HEAP_IS_FULL.length);
        } finally {
            Runtime.getRuntime().halt(1);
        }
    }
}
