package squall.storm;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.storm.Config;
import org.apache.storm.Constants;
import org.apache.storm.daemon.StormCommon;
import org.apache.storm.hooks.info.SpoutAckInfo;
import org.apache.storm.hooks.info.SpoutFailInfo;
import org.apache.storm.spout.ISpout;
import org.apache.storm.spout.ISpoutOutputCollector;
import org.apache.storm.spout.ShellSpout;
import org.apache.storm.spout.SpoutOutputCollector;

/** Runs a spout. Its message IDs stay here, and the slot knows them by number. */
final class SpoutTask extends Task implements ISpoutOutputCollector {
    private static final byte DEMAND = 'n';
    private static final byte ACTIVATE = 'v';
    /** The pause after a call that emitted nothing, as in Storm's default wait strategy. */
    private static final long IDLE_NANOS = 1_000_000;

    /** Takes the place of a pending message whose latency is measured. */
    private record Timed(Object message, String stream, long startMillis) {
        long age() {
            return System.currentTimeMillis() - startMillis;
        }
    }

    private final boolean hasAckers = StormCommon.hasAckers(worker.job.conf());
    private final int maxPending = Job.number(conf, Config.TOPOLOGY_MAX_SPOUT_PENDING, 0);
    private final Map<Long, Object> pending = new ConcurrentHashMap<>();
    private final AtomicLong lastId = new AtomicLong();
    private final AtomicLong emitted = new AtomicLong();
    /** The total number of tuples that the slot has asked for. */
    private long demand;
    private boolean isActive;
    private ISpout spout;

    SpoutTask(Worker worker, Worker.Place place, Outbox outbox) {
        super(worker, place, outbox);
    }

    @Override
    void open(Object component) {
        if (component instanceof ShellSpout) {
            outbox.exempt(thread -> true);
        }

        spout = (ISpout) component;
        spout.open(conf, context, new SpoutOutputCollector(this));
        if (KafkaLag.isKnown(spout)) {
            KafkaLag.watch(this);
        }
    }

    @Override
    long step() {
        long before = emitted.get();
        if (!isActive || before >= demand || (maxPending > 0 && pending.size() >= maxPending)) {
            outbox.flush();
            return Long.MAX_VALUE;
        }

        outbox.awaitRoom();
        countCall();
        spout.nextTuple();
        countCall();
        if (emitted.get() > before) {
            return 0;
        }

        outbox.flush();
        return IDLE_NANOS;
    }

    /** Many spouts poll their source with a long sleep. */
    @Override
    boolean isResting(Thread.State state) {
        return state == Thread.State.TIMED_WAITING;
    }

    @Override
    void receive(ByteBuffer commands) {
        while (commands.hasRemaining() && !isAborted()) {
            byte command = commands.get();
            long number = commands.getLong();

            countCall();
            switch (command) {
                case Outbox.ACK -> ack(pending.remove(number));
                case Outbox.FAIL -> fail(pending.remove(number));
                case Outbox.DONE -> outbox.done(0);
                case DEMAND -> demand = number;
                case ACTIVATE -> setActive(number != 0);
                default -> throw new IllegalStateException("unknown command " + command);
            }
            countCall();
        }
    }

    private void setActive(boolean active) {
        if (active && !isActive) {
            spout.activate();
        } else if (!active && isActive) {
            spout.deactivate();
        }
        isActive = active;
    }

    private void ack(Object entry) {
        Object message = entry;
        Long millis = null;
        if (entry instanceof Timed timed) {
            message = timed.message;
            millis = timed.age();
            samples.builtIn.spoutAckedTuple(timed.stream, millis);
        }

        spout.ack(message);
        if (!context.getHooks().isEmpty()) {
            new SpoutAckInfo(message, place.task(), millis).applyOn(context);
        }
    }

    private void fail(Object entry) {
        Object message = entry;
        Long millis = null;
        if (entry instanceof Timed timed) {
            message = timed.message;
            millis = timed.age();
            samples.builtIn.spoutFailedTuple(timed.stream);
        }

        spout.fail(message);
        new SpoutFailInfo(message, place.task(), millis).applyOn(context);
    }

    @Override
    void emitMetrics(List<Object> values) {
        emit(Constants.METRICS_STREAM_ID, values, null);
    }

    /** Pending messages stay unanswered. A spout without retries would take a `fail` as final, and commit past it. */
    @Override
    void close() {
        try {
            setActive(false);
        } finally {
            spout.close();
        }
    }

    @Override
    public List<Integer> emit(String stream, List<Object> values, Object message) {
        return emit(stream, null, values, message);
    }

    @Override
    public void emitDirect(int task, String stream, List<Object> values, Object message) {
        emit(stream, task, values, message);
    }

    private List<Integer> emit(String stream, Integer direct, List<Object> values, Object message) {
        long id = message != null && hasAckers ? lastId.incrementAndGet() : 0;
        if (id != 0) {
            pending.put(id, samples.takesNext() ? new Timed(message, stream, System.currentTimeMillis()) : message);
        }

        List<Integer> receivers;
        try {
            receivers = emitter.emit(stream, direct, id == 0 ? NO_IDS : new long[] {id}, values);
        } catch (IllegalArgumentException e) {
            pending.remove(id);
            throw e;
        }
        emitted.incrementAndGet();

        if (message != null && !hasAckers) {
            ack(message);
        }
        return receivers;
    }

    @Override
    public long getPendingCount() {
        return pending.size();
    }
}
