package squall.storm;

import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.storm.utils.Utils;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Ends the JVM as a Storm worker ends: its tasks and shutdown hooks get 3 s. It tells the slot the cause first. */
final class Ending {
    private static final Logger LOG = LoggerFactory.getLogger(Ending.class);
    private static final long SHUTDOWN_MILLIS = 3_000;

    // The first byte of an `END` frame.
    private static final char FAILURE = 'f';
    private static final char MISSING_CLASS = 'c';
    private static final char FULL_HEAP = 'h';
    private static final char MAIN_EXIT = 'm';

    private static final ByteBuffer HEAP_IS_FULL = Link.frame(FULL_HEAP + "java.lang.OutOfMemoryError");
    private static final AtomicReference<String> CAUSE = new AtomicReference<>();

    private record Report(Thread thread, Throwable error) {}

    /** Is freed to report that the heap is full. */
    private static byte[] reserve = new byte[4 << 20];
    /** An array, because a loop over it allocates nothing. */
    private static volatile Host[] hosts = {};
    private static volatile Report lastReport;

    static {
        Runtime.getRuntime().addShutdownHook(new Thread(Ending::shutDown, "squall-shutdown"));
    }

    /** The threads of a topology that shares its JVM with the main class. */
    static final class TopologyThreads extends ThreadGroup {
        TopologyThreads() {
            super(root(), "topology");
        }

        @Override
        public void uncaughtException(Thread thread, Throwable error) {
            if (Thread.getDefaultUncaughtExceptionHandler() == null) {
                onUncaught(thread, error);
            } else {
                super.uncaughtException(thread, error);
            }
        }

        private static ThreadGroup root() {
            ThreadGroup group = Thread.currentThread().getThreadGroup();
            while (group.getParent() != null) {
                group = group.getParent();
            }
            return group;
        }
    }

    private Ending() {}

    static synchronized void add(Host host) {
        Host[] more = Arrays.copyOf(hosts, hosts.length + 1);
        more[hosts.length] = host;
        hosts = more;
    }

    static synchronized void remove(Host host) {
        hosts = Arrays.stream(hosts).filter(it -> it != host).toArray(Host[]::new);
    }

    /** Remembers a reported error. Shell components report theirs, and then call `System.exit`. */
    static void onReported(Throwable error) {
        lastReport = new Report(Thread.currentThread(), error);
    }

    /** Handles the exception of a thread other than a task's own. As in Storm, an interrupt ends only that thread. */
    static void onUncaught(Thread thread, Throwable error) {
        // An `Error` is not examined, because the heap may be full.
        if (error instanceof Exception && isInterrupt(error)) {
            LOG.info("{} ended with {}", thread.getName(), error.toString());
        } else {
            crash(thread, error);
        }
    }

    static void crash(Thread thread, Throwable error) {
        reserve = null;
        boolean isFirst;
        char kind;

        try {
            kind = kindOf(error);
            isFirst = announce(kind + thread.getName() + " threw " + Errors.summary(error));
            LOG.error("uncaught exception", error);
        } catch (Throwable e) {
            // Another thread has used up the reserve.
            for (Host host : hosts) {
                host.link.send(0, Link.END, HEAP_IS_FULL);
            }
            kind = FULL_HEAP;
            isFirst = false;
        }

        if (kind == FULL_HEAP) {
            Runtime.getRuntime().halt(1);
        } else if (isFirst) {
            System.exit(1);
        }
    }

    /** Waits for a thread's end, for at most `millis` unless that is 0. */
    static void join(Thread thread, long millis) {
        try {
            thread.join(millis);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private static boolean isInterrupt(Throwable error) {
        return Errors.has(error, InterruptedException.class) || Errors.has(error, InterruptedIOException.class);
    }

    private static char kindOf(Throwable error) {
        if (Errors.has(error, OutOfMemoryError.class)) {
            return FULL_HEAP;
        }
        return Errors.has(error, ClassNotFoundException.class) ? MISSING_CLASS : FAILURE;
    }

    /** Sends the cause, and returns true, unless there is an earlier one. */
    private static boolean announce(String cause) {
        boolean isFirst = CAUSE.compareAndSet(null, cause);
        for (Host host : hosts) {
            host.link.send(0, Link.END, CAUSE.get());
        }
        return isFirst;
    }

    private static void shutDown() {
        // Heartbeats continue, so the slot would not notice a shutdown hook that blocks.
        Thread limit = new Thread(() -> {
            Utils.sleep(SHUTDOWN_MILLIS);
            System.err.println("the shutdown hooks did not finish within 3 s");
            Runtime.getRuntime().halt(1);
        });
        limit.setDaemon(true);
        limit.start();

        announce(explainExit());
        for (Host host : hosts) {
            host.close();
        }
    }

    /** Describes the call of `System.exit`. There is none after a signal. */
    private static String explainExit() {
        for (Map.Entry<Thread, StackTraceElement[]> entry : Thread.getAllStackTraces().entrySet()) {
            Thread thread = entry.getKey();
            if (List.of(entry.getValue()).stream().noneMatch(Ending::isExit)) {
                continue;
            }

            Report report = lastReport;
            if (report != null && report.thread == thread) {
                return FAILURE + thread.getName() + " called System.exit after it reported " + Errors.summary(report.error);
            }
            char kind = Submit.isLocal() && !isOfTopology(thread) ? MAIN_EXIT : FAILURE;
            return kind + thread.getName() + " called System.exit" + Errors.place(entry.getValue());
        }
        return String.valueOf(FAILURE);
    }

    private static boolean isExit(StackTraceElement frame) {
        return frame.getClassName().equals(Runtime.class.getName()) && frame.getMethodName().equals("exit");
    }

    private static boolean isOfTopology(Thread thread) {
        ThreadGroup group = thread.getThreadGroup();
        while (group != null && !(group instanceof TopologyThreads)) {
            group = group.getParent();
        }
        return group != null;
    }
}
