package squall.storm;

import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.storm.Config;
import org.apache.storm.Constants;
import org.apache.storm.ICredentialsListener;
import org.apache.storm.hooks.ITaskHook;
import org.apache.storm.metric.api.IMetricsConsumer.DataPoint;
import org.apache.storm.metric.api.IMetricsConsumer.TaskInfo;
import org.apache.storm.task.IErrorReporter;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.ReflectionUtils;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** One instance of a spout or bolt, and the thread that calls it. */
abstract class Task implements IErrorReporter {
    static final long[] NO_IDS = {};

    private static final Logger LOG = LoggerFactory.getLogger(Task.class);
    /** A closing task's call is interrupted after the first time, and abandoned after the second. */
    private static final int INTERRUPT_SECONDS = 2;
    private static final int ABANDON_SECONDS = 20;
    /** When the JVM ends, an interrupted call has this long before the component is closed in spite of it. */
    private static final long ABORT_MILLIS = 100;
    /** Makes the task's thread read its metrics. */
    private static final Link.Frame METRICS = new Link.Frame(0, Link.HEARTBEAT, null);

    final Worker worker;
    final Worker.Place place;
    final Outbox outbox;
    final Map<String, Object> conf;
    final TopologyContext context;
    final Samples samples;
    Emitter emitter;

    /** The slot bounds this queue: it sends a bolt two batches at a time, and a spout only answers. */
    private final BlockingQueue<Link.Frame> inbox = new LinkedBlockingQueue<>();
    /** Incremented before and after each call of the component, so it is odd during a call. */
    private final AtomicLong calls = new AtomicLong();
    private final int stuckSeconds;
    private final Thread thread;
    private final Metrics metrics;
    private final AtomicBoolean areMetricsQueued = new AtomicBoolean();
    private final Object closeLock = new Object();
    private volatile boolean isOpen;
    private volatile boolean isClosing;
    private volatile boolean isAborted;
    private volatile boolean isClosed;
    private volatile long errorSecond;

    // Only `watch` uses these.
    private long watchedCall;
    private int secondsInCall;
    private int secondsClosing;

    Task(Worker worker, Worker.Place place, Outbox outbox) {
        this.worker = worker;
        this.place = place;
        this.outbox = outbox;
        conf = worker.job.conf(place.component());
        metrics = new Metrics(worker, place.component(), place.task());
        context = worker.context(place.task(), metrics);
        samples = new Samples(worker, context, conf);
        stuckSeconds = worker.job.messageTimeout();
        thread = new Thread(this::run, place.component() + "[" + place.task() + "]");
        thread.setUncaughtExceptionHandler(Ending::crash);
        worker.add(place.task());
    }

    abstract void open(Object component);

    /** Does the work that needs no input. Returns the nanoseconds for which to wait for input. */
    abstract long step();

    abstract void receive(ByteBuffer data);

    /** Emits a tuple for the metrics consumers. */
    abstract void emitMetrics(List<Object> values);

    abstract void close();

    final void accept(Link.Frame frame) {
        switch (frame.kind()) {
            case Link.START -> thread.start();
            case Link.CREDIT -> outbox.grant();
            case Link.CLOSE -> {
                isClosing = true;
                outbox.release();
                inbox.add(frame);
                if (!thread.isAlive()) {
                    finish();
                }
            }
            default -> inbox.add(frame);
        }
    }

    private void run() {
        worker.start();
        emitter = new Emitter(worker, context, outbox, samples);
        for (Object hook : Job.list(conf, Config.TOPOLOGY_AUTO_TASK_HOOKS)) {
            context.addTaskHook(ReflectionUtils.<ITaskHook>newInstance((String) hook));
        }

        Object component = worker.job.instantiate(place.component());
        if (component instanceof ICredentialsListener listener) {
            listener.setCredentials(new HashMap<>());
        }

        countCall();
        open(component);
        countCall();
        isOpen = true;
        outbox.signal(Link.START, "");

        collectMetrics();
        serve();

        Thread.interrupted();
        closeOnce();
        finish();
    }

    /** Closes the hooks and then the component. A failure must not keep other tasks from closing. */
    private void closeOnce() {
        synchronized (closeLock) {
            if (!isOpen) {
                return;
            }
            isOpen = false;

            try {
                try {
                    context.getHooks().forEach(ITaskHook::cleanup);
                } finally {
                    close();
                }
            } catch (RuntimeException e) {
                LOG.error("cannot close the task", e);
            }
        }
    }

    /** Closes the task without its queued work, because the JVM ends. Returns a thread that ends when that is done. */
    final Thread abort() {
        isAborted = true;
        if (!isClosing) {
            isClosing = true;
            outbox.release();
            thread.interrupt();
            inbox.add(new Link.Frame(0, Link.CLOSE, null));
        }

        Thread closer = new Thread(() -> {
            Ending.join(thread, ABORT_MILLIS);
            closeOnce();
        }, thread.getName() + "-close");
        closer.start();
        return closer;
    }

    private void collectMetrics() {
        areMetricsQueued.set(false);

        countCall();
        metrics.collect(this::sendMetrics, this);
        Metrics ofJvm = worker.systemMetrics(this);
        if (ofJvm != null) {
            ofJvm.collect(this::sendMetrics, this);
        }
        countCall();
    }

    private void sendMetrics(TaskInfo source, List<DataPoint> points) {
        for (DataPoint point : points) {
            if (point.name.equals(KafkaLag.METRIC) && point.value instanceof Map<?, ?> offsets) {
                KafkaLag.report(offsets, outbox);
            }
        }

        if (emitter.hasStream(Constants.METRICS_STREAM_ID)) {
            emitMetrics(new Values(source, points));
        }
    }

    private void serve() {
        while (true) {
            try {
                Link.Frame frame = inbox.poll(isClosing ? 0 : step(), TimeUnit.NANOSECONDS);
                for (; frame != null; frame = inbox.poll()) {
                    if (frame.kind() == Link.CLOSE) {
                        return;
                    } else if (frame != METRICS) {
                        receive(frame.body());
                    } else if (!isClosing) {
                        collectMetrics();
                    }
                }
            } catch (InterruptedException e) {
                // Only a frame ends the task.
            } catch (RuntimeException e) {
                if (!isClosing) {
                    throw e;
                }
                calls.set(0);
                LOG.info("the task's last call ended with {}", e.toString());
            }
        }
    }

    private synchronized void finish() {
        if (!isClosed) {
            isClosed = true;
            worker.remove(place.task());
            if (thread.isAlive()) {
                worker.removeMetrics(place.task());
            }
            outbox.signal(Link.CLOSE, "");
        }
    }

    final boolean isClosing() {
        return isClosing;
    }

    final boolean isAborted() {
        return isAborted;
    }

    final boolean isClosed() {
        return isClosed;
    }

    /** Marks the start or the end of a call. */
    final void countCall() {
        calls.lazySet(calls.get() + 1);
    }

    /** Makes the current call count as a new one. */
    final void markProgress() {
        calls.addAndGet(2);
    }

    /** Returns true if a long call in this state is normal. */
    boolean isResting(Thread.State state) {
        return false;
    }

    /**
     * Schedules the metrics, reports a call that outlasts the message timeout, and ends one that delays closing. Called
     * each second.
     */
    final void watch() {
        if (isOpen && !areMetricsQueued.getAndSet(true)) {
            inbox.add(METRICS);
        }

        long call = calls.get();
        boolean isSameCall = call % 2 == 1 && call == watchedCall;
        watchedCall = call;

        if (isClosing) {
            if (++secondsClosing == ABANDON_SECONDS) {
                LOG.warn("{} has not closed; it is{}", thread.getName(), Errors.place(thread.getStackTrace()));
                finish();
            } else if (isSameCall && secondsClosing >= INTERRUPT_SECONDS) {
                thread.interrupt();
            }
        } else if (!isSameCall || outbox.isBlocked() || isResting(thread.getState())) {
            if (secondsInCall >= stuckSeconds) {
                outbox.signal(Link.STUCK, "");
            }
            secondsInCall = 0;
        } else if (++secondsInCall == stuckSeconds) {
            outbox.signal(Link.STUCK, "a call has not returned for " + stuckSeconds + " s" + Errors.place(thread.getStackTrace()));
        }
    }

    @Override
    public final void reportError(Throwable error) {
        LOG.error("{} reported an error", place.component(), error);
        if (error == null) {
            return;
        }
        Ending.onReported(error);

        long second = System.currentTimeMillis() / 1000;
        if (second != errorSecond) {
            errorSecond = second;
            outbox.signal(Link.ERROR, Errors.summary(error));
        }
    }

    public final void flush() {
        outbox.flush();
    }
}
