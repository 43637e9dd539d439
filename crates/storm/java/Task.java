package squall.storm;

import java.nio.ByteBuffer;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.storm.Config;
import org.apache.storm.hooks.ITaskHook;
import org.apache.storm.task.IErrorReporter;
import org.apache.storm.task.TopologyContext;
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

    final Worker worker;
    final Worker.Place place;
    final Outbox outbox;
    final Map<String, Object> conf;
    final TopologyContext context;
    Emitter emitter;

    /** The slot bounds this queue: it sends a bolt two batches at a time, and a spout only answers. */
    private final BlockingQueue<Link.Frame> inbox = new LinkedBlockingQueue<>();
    /** Incremented before and after each call of the component, so it is odd during a call. */
    private final AtomicLong calls = new AtomicLong();
    private final int stuckSeconds;
    private final Thread thread;
    private volatile boolean isClosing;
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
        context = worker.context(place.task());
        stuckSeconds = worker.job.messageTimeout();
        thread = new Thread(this::run, place.component() + "[" + place.task() + "]");
        worker.add(place.task());
    }

    abstract void open(Object component);

    /** Does the work that needs no input. Returns the nanoseconds for which to wait for input. */
    abstract long step();

    abstract void receive(ByteBuffer data);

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
        emitter = new Emitter(worker, context, outbox);
        for (Object hook : Job.list(conf, Config.TOPOLOGY_AUTO_TASK_HOOKS)) {
            context.addTaskHook(ReflectionUtils.<ITaskHook>newInstance((String) hook));
        }

        countCall();
        open(worker.job.instantiate(place.component()));
        countCall();
        outbox.signal(Link.START, "");

        serve();

        // A failed cleanup must not end the tasks that stay in this process.
        try {
            Thread.interrupted();
            close();
            context.getHooks().forEach(ITaskHook::cleanup);
        } catch (RuntimeException e) {
            LOG.error("cannot close the task", e);
        }
        finish();
    }

    private void serve() {
        while (true) {
            try {
                Link.Frame frame = inbox.poll(isClosing ? 0 : step(), TimeUnit.NANOSECONDS);
                for (; frame != null; frame = inbox.poll()) {
                    if (frame.kind() == Link.CLOSE) {
                        return;
                    }
                    receive(frame.body());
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

    /** Reports a call that outlasts the message timeout, and ends one that delays closing. Called each second. */
    final void watch() {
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

        long second = System.currentTimeMillis() / 1000;
        if (error != null && second != errorSecond) {
            errorSecond = second;
            outbox.signal(Link.ERROR, Errors.summary(error));
        }
    }

    public final void flush() {
        outbox.flush();
    }
}
